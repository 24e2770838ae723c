/** Holds the SDK's types of settings to the table of settings. */
import type { GroupSettingName, SettingsJson } from '../../src/ts/common/queue_api/queue_settings.js';
import type { GroupSettings, NewQueueSettings } from '../../src/ts/sdk/api/settings.js';

type Camel<Name> = Name extends `${infer Head}_${infer Rest}` ? `${Head}${Capitalize<Camel<Rest>>}` : Name;
type Expected<Names extends keyof SettingsJson> = { [Name in Names as Camel<Name>]: SettingsJson[Name] };
type Fits<Given extends Wanted, Wanted> = Given;
type OfQueue = Required<Omit<NewQueueSettings, 'groups' | 'stores'>>;

/** A missing or extra name, or another type, fails the build. */
export type Checks = [
  Fits<OfQueue, Expected<keyof SettingsJson>>,
  Fits<Expected<keyof SettingsJson>, OfQueue>,
  Fits<Required<GroupSettings>, Expected<GroupSettingName>>,
  Fits<Expected<GroupSettingName>, Required<GroupSettings>>,
];
