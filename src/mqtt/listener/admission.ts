/** Counts the open connections of the process, across all listeners. */
export class Admission {
  open = 0
  /** The connections that workers may still accept on their credit. They count towards the limit. */
  reserved = 0
  /** Maximum open connections of the process. It may be changed at run time; lowering it closes no connection. */
  connectionsMax: number

  constructor(connectionsMax: number) {
    this.connectionsMax = connectionsMax
  }
}
