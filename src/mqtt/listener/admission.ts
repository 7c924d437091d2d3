/** Counts the open connections of the process, across all listeners. */
export class Admission {
  open = 0
  /** May be changed at run time. Lowering it closes no connection. */
  connectionsMax: number

  constructor(connectionsMax: number) {
    this.connectionsMax = connectionsMax
  }
}
