/** Which replica should lead which Paxos group, by the configuration. */

/** What the configuration says about mastership. */
export interface MastershipRules {
  /** How often mastership is looked at, and how long a replica has to be fit before groups are handed over to it. */
  readonly interval_ms: number;
  /** How many Paxos groups one replica may lead, if others can lead them. */
  readonly groups_max: number;
  /** How well a group is placed at a replica: 0 at its home; the lower, the better. */
  readonly rank: (group: number, place: number) => number;
}

/** The keys that the rules follow from. */
export interface MastershipSettings {
  /** The labels of the replicas' sites in the order of their places; empty: none. */
  readonly sites: readonly string[];
  /** The site where groups are led if possible; empty: any. */
  readonly preferred_site: string;
  readonly interval_s: number;
  /** Share of the groups that one replica may lead, in percent. */
  readonly max_rate: number;
}

const RANK = { home: 0, preferred_site: 1, elsewhere: 2 } as const;

/** The rules for a service of so many Paxos groups. */
export function mastershipRules(settings: MastershipSettings, groups: number): MastershipRules {
  const homes = homesOf(settings);
  return {
    interval_ms: Math.max(1, settings.interval_s) * 1_000,
    groups_max: Math.floor((groups * settings.max_rate) / 100),
    rank: (group, place) => {
      if (homes.length === 0 || homes[group % homes.length] === place) return RANK.home;
      return settings.preferred_site !== '' && homes.includes(place) ? RANK.preferred_site : RANK.elsewhere;
    },
  };
}

/** The places that groups are at home, in turn: those of the preferred site, or all if there is none. */
function homesOf({ sites, preferred_site }: MastershipSettings): readonly number[] {
  const places = sites.map((site, index) => ({ place: index + 1, site }));
  const preferred = preferred_site === '' ? [] : places.filter((replica) => replica.site === preferred_site);
  return (preferred.length > 0 ? preferred : places).map(({ place }) => place);
}
