/** Derives each Paxos group's preferred leader from the configuration. */

/** The rules by which `LeaderBalancer` distributes leadership. */
export interface MastershipRules {
  /**
   * The time between balancing rounds, and how long a replica must be responsive and nearly caught up before it
   * receives groups.
   */
  readonly interval_ms: number;
  /** The most Paxos groups that one replica should lead, provided that other replicas can take the rest. */
  readonly groups_max: number;
  /** Ranks a replica as the leader of a group. Lower is better, and 0 is the preferred leader. */
  readonly rank: (group: number, replica: number) => number;
}

/** The configuration values from which the rules are derived. */
export interface MastershipSettings {
  /** Each replica's site label, in order of replica number. An empty label means no site. */
  readonly sites: readonly string[];
  /** The replicas that may be preferred leaders, if sites do not decide that. */
  readonly leaders?: readonly number[] | undefined;
  /** The site that should lead the groups. Empty means any site. */
  readonly preferred_site: string;
  readonly interval_s: number;
  /** Share of the groups that one replica may lead, in percent. */
  readonly max_rate: number;
}

const RANK = { preferred_leader: 0, preferred_site: 1, elsewhere: 2 } as const;

/** Builds the rules for a service with `groups` Paxos groups. */
export function mastershipRules(settings: MastershipSettings, groups: number): MastershipRules {
  const preferred = settings.leaders ?? preferredLeaders(settings);
  return {
    interval_ms: Math.max(1, settings.interval_s) * 1_000,
    groups_max: Math.floor((groups * settings.max_rate) / 100),
    rank: (group, replica) => {
      if (preferred.length === 0 || preferred[group % preferred.length] === replica) return RANK.preferred_leader;
      return settings.preferred_site !== '' && preferred.includes(replica) ? RANK.preferred_site : RANK.elsewhere;
    },
  };
}

/** The replicas that share the groups round-robin: those at the preferred site, or all if that site has none. */
function preferredLeaders({ sites, preferred_site }: MastershipSettings): readonly number[] {
  const replicas = sites.map((site, index) => ({ replica: index + 1, site }));
  const preferred = preferred_site === '' ? [] : replicas.filter((replica) => replica.site === preferred_site);
  return (preferred.length > 0 ? preferred : replicas).map(({ replica }) => replica);
}
