import type { TenantId } from '../../domain/ids.ts'
import { compareBytes, earlierEnd, keyAfter, laterStart } from '../../kv/engine/bytes.ts'
import type { Write } from '../../kv/engine/engine.ts'
import { rowsOf } from '../../kv/engine/scan.ts'
import { getMany } from '../../kv/range/boundary.ts'
import type { Coprocessor, Mutation, QueryContext, Reader } from '../../kv/range/coprocessor.ts'
import { type KeyWrite, valueAfter, WriteSet } from '../../kv/range/write-set.ts'
import type { Route, RouteChange } from '../contract.ts'
import { decodeCommands, encodeCommands, type RouteCommand } from './codec.ts'
import { incarnationOf, readRoute, tenantEnd, tenantStart } from './schema.ts'

/**
 * The result of adding or removing a subscription route. `stale` means that the stored route has a newer version
 * (incarnation), and `unchanged` that the route is already in the requested state.
 */
export type RouteOutcome = 'applied' | 'unchanged' | 'stale'

/** Requests one page of a tenant's subscription routes. */
export interface RouteQuery {
  tenant: TenantId
  /** The key of the first subscription route to read (inclusive), or null to start at the tenant's first route. */
  from: Uint8Array | null
  limit: number
}

export interface RouteQueryResult {
  routes: Route[]
  /**
   * The key at which the next page of subscription routes starts, which may be in the next range. Null on the tenant's
   * last page.
   */
  next: Uint8Array | null
}

export type RouteCoprocessor = Coprocessor<RouteCommand, RouteOutcome, RouteQuery, RouteQueryResult, RouteChange>

/**
 * Size limit in bytes for one page of subscription routes. A page ends with the first route that takes it over the
 * limit.
 */
const ANSWER_BYTES_MAX = 256 * 1024

/**
 * The replicated state machine that stores the routing table: topic filters with their subscribers.
 *
 * An add or remove takes effect only if its version (`incarnation`) is at least that of the stored route. A remove
 * leaves no tombstone. Commands are therefore idempotent. When a route changes owner, the commands of the old and the
 * new owner may be applied in any order.
 */
export const routeCoprocessor: RouteCoprocessor = {
  service: 'dist',
  lazyResults: true,
  version: 1,
  lazyLearners: true,
  encode: encodeCommands,
  decode: decodeCommands,
  // Route changes are accepted even when the disk is almost full, because they are small and a subscriber needs its
  // route to drain its queue.
  grows: () => false,
  mutate,
  query,
  due: () => [],
  nextDueMs: () => null,
}

function mutate(commands: readonly RouteCommand[], reader: Reader): Mutation<RouteOutcome, RouteChange> {
  const writes: Write[] = []
  const responses: RouteOutcome[] = []
  const effects: RouteChange[] = []
  const keys = commands.map(({ key }) => key)
  const stored = getMany(reader, keys)
  // The writes of this batch's earlier commands, which `stored` does not show.
  const written = new WriteSet()
  for (let i = 0; i < commands.length; i++) {
    const command = commands[i]!
    const earlier = written.get(command.key)
    const current = earlier === undefined ? stored[i] : valueAfter(earlier)
    const outcome = decide(command, current)
    responses.push(outcome)
    if (outcome !== 'applied') continue
    const write = writeOf(command, current === undefined)
    writes.push(write)
    written.add(write)
    const { tenant, filter, receiver, incarnation } = command.route
    effects.push({ tenant, filter, receiver, incarnation, op: command.op })
  }
  // An offline check compares the other routes with their sessions, and does not read this range's log.
  return { writes, responses, effects, urgent: effects.some(({ receiver }) => receiver.kind !== 'node') }
}

/** A route to a node ends with its clean sessions' connections, often before it would have to be stored. */
function writeOf({ op, key, value, route }: RouteCommand, isNew: boolean): KeyWrite {
  if (op === 'remove') return { type: 'delete', key }
  if (isNew && route.receiver.kind === 'node') return { type: 'put', key, value, shortLived: true }
  return { type: 'put', key, value }
}

function decide(command: RouteCommand, stored: Uint8Array | undefined): RouteOutcome {
  if (stored === undefined) return command.op === 'add' ? 'applied' : 'unchanged'
  if (incarnationOf(stored) > command.route.incarnation) return 'stale'
  if (command.op === 'add' && compareBytes(stored, command.value) === 0) return 'unchanged'
  return 'applied'
}

function query(request: RouteQuery, reader: Reader, context: QueryContext): RouteQueryResult {
  const last = tenantEnd(request.tenant)
  const from = laterStart(request.from ?? undefined, tenantStart(request.tenant))
  const start = laterStart(from, context.boundary.start)
  const end = earlierEnd(last, context.boundary.end)!
  const next = compareBytes(end, last) < 0 ? end : null
  const routes: Route[] = []
  if (compareBytes(start!, end) >= 0) return { routes, next }
  let bytes = 0
  for (const { key, value } of rowsOf(reader.cursor({ start, end }))) {
    routes.push(readRoute(key, value))
    bytes += key.length + value.length
    if (routes.length >= request.limit || bytes >= ANSWER_BYTES_MAX) return { routes, next: keyAfter(key) }
  }
  return { routes, next }
}
