/** `phxqueue cluster`, to which other files add the subcommands. */
import type { Command } from 'commander';
import { addCommand } from '../command.js';

/** Adds the parent command. */
export function register(program: Command): void {
  addCommand(program, 'cluster', {
    summary: 'Inspect and change the cluster.',
    examples: ['phxqueue cluster status', 'phxqueue cluster members'],
  });
}
