/** Is told about changes of the partitions, on every replica. Its methods must not throw or propose. */
export interface PartitionListener {
  /** Called after each command. `stamped_by` is the id of the process that proposed it. */
  applied(paxos_group: number, stamped_by: number, queue_uid: number, queue_id: number): void;
  /** Called after a checkpoint has replaced the partitions of a Paxos group. */
  restored(paxos_group: number): void;
  /** Called after the restore hold of a Paxos group has ended. */
  resumed(paxos_group: number): void;
}
