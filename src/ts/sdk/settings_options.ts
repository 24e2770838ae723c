/** Converts the settings that an application passes to the fields of the HTTP API. */

import { asBoolean, asNumber, isRecord } from '../common/options/option_values.js';
import { OVERRIDABLE_SETTINGS, SETTINGS, type Setting } from '../common/queue_api/queue_settings.js';
import { checkFinite, readRecord } from './options.js';
import { toCamelName, toSnakeCase } from './wire.js';

/** The body of a request that creates or changes a queue or a group. The server refuses the names that it does not know. */
export function settingsRequest(settings: object, scope: 'queue' | 'group' | 'group update'): Record<string, unknown> {
  const json: Record<string, unknown> = { ...toSnakeCase(settings) };
  for (const setting of scope === 'queue' ? SETTINGS : OVERRIDABLE_SETTINGS) {
    // A setting may also be inherited, such as the getter of a class.
    const value: unknown = setting.name in json ? json[setting.name] : Reflect.get(settings, toCamelName(setting.name));
    const has_null = setting.is_nullable === true || scope === 'group update';
    json[setting.name] = value === null && has_null ? null : readSetting(setting, value);
    // JSON turns NaN and Infinity into null. That is right only for Infinity as a limit that null turns off.
    const is_unlimited = value === Number.POSITIVE_INFINITY && setting.is_nullable === true && scope !== 'group update';
    if (!is_unlimited) checkFinite(toCamelName(setting.name), value);
  }
  // The groups of a `QueueInfo` are objects.
  if (Array.isArray(json['groups']))
    json['groups'] = json['groups'].map((each) => (isRecord(each) ? toSnakeCase(each) : each));
  return json;
}

function readSetting({ kind }: Setting, value: unknown): unknown {
  if (kind === 'tags') return readRecord('tags', value);
  if (kind === 'boolean') return asBoolean(value);
  return kind === 'queue' ? (value ?? undefined) : asNumber(value);
}
