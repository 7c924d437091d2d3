import { FIRST_KEY } from '../../kv/engine/bytes.ts'
import type { Bounds } from '../../kv/engine/engine.ts'
import type { InboxCoprocessor } from '../store/coprocessor.ts'
import { keyOf } from '../store/schema.ts'
import type { Command } from '../store/tables.ts'
import { type HeldInboxes, type HolderIndex, namesWithin } from './holder-index.ts'
import { SWEEP_SLICE } from './store/fence-cleanup.ts'
import { readNodes } from './store/fencing.ts'

/** Maximum total size of the keys in one slice. A client id can have 64 KiB. */
const SLICE_BYTES = 256 * 1024

/** What this node's replicas have reported about the holders of their inboxes. */
export interface ObservedHolders {
  readonly holders: HolderIndex
  /** True while `holders` may omit inboxes, because a newly opened replica is being scanned. */
  readonly isScanning: boolean
  /**
   * Returns the highest fenced incarnation of `node` that the range with exactly these bounds has reported, or 0. A
   * replica's reader can be ahead of its reports, so only a reported fence proves that `holders` has all earlier attaches.
   */
  reportedFence(boundary: Bounds, node: string): number
}

/**
 * Makes a range leader take a fenced node's sessions from the holder index. It proposes `sweep-inbox` for each of them
 * and then `swept`, in place of the `sweep` commands that read every stored session.
 *
 * Only the leader calls `due`, to decide what to propose, so the replicas remain deterministic.
 */
export function withIndexedSweep(coprocessor: InboxCoprocessor, observed: ObservedHolders): InboxCoprocessor {
  const due: InboxCoprocessor['due'] = (reader, nowMs, limit, boundary) => {
    const commands = coprocessor.due(reader, nowMs, limit, boundary)
    const has = (wanted: Command['type']) => commands.some(({ type }) => type === wanted)
    if (!(has('sweep') || has('index'))) return commands
    const nodes = readNodes(reader, boundary.start)
    const sweeping = nodes.filter(({ record }) => record.swept !== null)
    const indexed = [
      ...(has('index') ? unrecordedHolders(observed.holders, nodes, boundary) : []),
      ...sweepCommands(observed, sweeping, boundary),
    ]
    // If no node is left to sweep, `sweep` reads no session, and only records that.
    const others = sweeping.length === 0 ? commands : commands.filter(({ type }) => type !== 'sweep')
    return [...indexed, ...others].slice(0, limit)
  }
  return { ...coprocessor, due }
}

type Nodes = ReturnType<typeof readNodes>

/** Returns the next slice of a fenced node's inboxes, and `swept` for the nodes before it that have none left. */
function sweepCommands(observed: ObservedHolders, sweeping: Nodes, boundary: Bounds): Command[] {
  const commands: Command[] = []
  for (const { node, record } of sweeping) {
    const fenced = observed.holders.of(node).filter(({ nodeIncarnation }) => nodeIncarnation <= record.fenced)
    const slice = sliceOf(fenced, boundary, SWEEP_SLICE)
    if (slice.length > 0) return [...commands, ...slice]
    if (observed.isScanning) continue
    const incarnation = observed.reportedFence(boundary, node)
    commands.push({ type: 'swept', key: boundary.start ?? FIRST_KEY, node, incarnation })
  }
  return commands
}

/**
 * The right half of a split starts without node records, and can fence only a node that it has a record of. Returns a
 * command for one inbox of each unrecorded holder, so that a dead node's wills do not wait for the timer index's scan.
 */
function unrecordedHolders(holders: HolderIndex, nodes: Nodes, boundary: Bounds): Command[] {
  const records = new Map(nodes.map(({ node, record }) => [node, record]))
  return holders.all().flatMap((held) => {
    const record = records.get(held.node)
    const { nodeIncarnation } = held
    const isRecorded = record !== undefined && (nodeIncarnation <= record.fenced || nodeIncarnation === record.present)
    return isRecorded ? [] : sliceOf([held], boundary, 1)
  })
}

function sliceOf(held: readonly HeldInboxes[], boundary: Bounds, countMax: number): Command[] {
  const commands: Command[] = []
  let bytes = 0
  for (const { names } of held) {
    for (const name of namesWithin(names, boundary)) {
      commands.push({ type: 'sweep-inbox', key: keyOf(name) })
      bytes += name.length
      if (commands.length === countMax || bytes >= SLICE_BYTES) return commands
    }
  }
  return commands
}
