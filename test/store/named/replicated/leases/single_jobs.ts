import { Replica } from './fixture.js';
import { Jobs } from './jobs.js';

/** A partition without the second replica, which takes several snapshots for each command. */
export class SingleJobs extends Jobs {
  constructor(...[settings, groups, replica = new Replica()]: ConstructorParameters<typeof Jobs>) {
    super(settings, groups, Object.assign(replica, { twin: null }));
  }
}
