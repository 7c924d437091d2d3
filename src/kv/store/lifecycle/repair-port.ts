/** Damage that the store has found in one of its replicas. */
export interface ReplicaFinding {
  /** `witness`: this replica is intact, and has committed entries that the other voters have lost. */
  kind: 'replica' | 'rollback' | 'witness'
  range: string
  detail: string
}

/** The node's response to damage, as the store uses it. Without one, a damaged replica is rebuilt in place. */
export interface RepairPort {
  report(finding: ReplicaFinding): void
  /** While true, a removed replica's data stays on disk, because the store will be set aside. */
  readonly keepsData: boolean
  /** While true, the store stands in for one that cannot be used. It creates no replica and responds to no packet. */
  readonly isStandby: boolean
  /** Called when a local replica has been opened or closed, or its range's replicas have changed. */
  replicasChanged(): void
}
