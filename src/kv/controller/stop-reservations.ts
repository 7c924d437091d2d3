import { type MetaState, type Setting, STOP_RESERVATIONS } from '../meta/index.ts'

/** A node's permission to stop. While it lasts, the other nodes count that node as stopped. */
export interface StopReservation {
  node: string
  /** The incarnation that may stop. The reservation ends when a later one registers. */
  incarnation: number
  /** When the reservation ends, in cluster time, which does not depend on any machine's wall clock. */
  expiresMs: number
}

/** Encodes all reservations as one JSON value, so that one compare-and-set orders all requests. */
export function encodeReservations(reservations: readonly StopReservation[]): Uint8Array {
  const fields = reservations.map(({ node, incarnation, expiresMs }) => ({ node, incarnation, expiresMs }))
  return Buffer.from(JSON.stringify(fields))
}

/** Returns the reservations in `setting` that have not expired, and whose nodes have neither restarted nor left. */
export function activeReservations(
  setting: Pick<Setting, 'value'> | null,
  state: Pick<MetaState, 'isFenced'>,
  nowMs: number,
): StopReservation[] {
  if (setting === null) return []
  return decode(setting.value).filter(
    ({ node, incarnation, expiresMs }) => nowMs < expiresMs && !state.isFenced(node, incarnation),
  )
}

/** Returns the ids of the nodes that hold a reservation, according to this node's copy of the cluster metadata. */
export function reservedNodes(state: MetaState, nowMs: number): string[] {
  const setting = state.setting(STOP_RESERVATIONS.section, STOP_RESERVATIONS.name)
  return activeReservations(setting, state, nowMs).map(({ node }) => node)
}

/** A malformed value holds no reservations, and the next one replaces it. */
function decode(bytes: Uint8Array): StopReservation[] {
  try {
    const entries: Partial<StopReservation>[] = JSON.parse(Buffer.from(bytes).toString())
    return entries.filter(
      (entry): entry is StopReservation =>
        typeof entry.node === 'string' && typeof entry.incarnation === 'number' && typeof entry.expiresMs === 'number',
    )
  } catch {
    return []
  }
}
