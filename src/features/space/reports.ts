import type { Keys } from '../../cluster/overlay/index.ts'
import type { NodeId } from '../../domain/ids.ts'
import { BACKLOG_KINDS, type BacklogName, type SpaceCeiling } from '../../domain/space-ceiling.ts'
import { compareBytes } from '../../kv/engine/bytes.ts'
import type * as proto from '../../rpc/generated/space.ts'
import { storedSchemaOf } from '../../rpc/services/schema.ts'

const KEY = 'space'

export type SpaceReport = proto.SpaceReport

export interface ReportedCeiling extends SpaceCeiling {
  largest: BacklogName & { bytes: number }
}

/**
 * Gossips this node's report on its disk space, and collects those of all nodes. A node with nothing to report has no
 * entry, and an entry ends with its node.
 */
export class SpaceReports {
  readonly #keys: Keys
  #published: Uint8Array = new Uint8Array(0)

  constructor(keys: Keys) {
    this.#keys = keys
  }

  publish(report: SpaceReport): void {
    const isEmpty = report.secondsUntilShort === null && report.ceilings.length === 0
    const value = isEmpty ? new Uint8Array(0) : reportType().encode(reportType().fromObject(report)).finish()
    if (compareBytes(value, this.#published) === 0) return
    this.#published = value
    if (isEmpty) this.#keys.delete(KEY)
    else this.#keys.set(KEY, value)
  }

  /** Calls `watcher` whenever a report changes. Returns a function that removes it. */
  watch(watcher: () => void): () => void {
    return this.#keys.watch(KEY, watcher)
  }

  /** Returns the node on which space is short first, or null if none expects that. */
  soonest(): { node: NodeId; seconds: number } | null {
    const expected = this.#all().flatMap(({ node, secondsUntilShort: seconds }) =>
      seconds !== null && seconds >= 0 ? { node, seconds } : [],
    )
    return expected.sort((a, b) => a.seconds - b.seconds)[0] ?? null
  }

  /** Returns each tenant's lowest ceiling. `stopped` has what has reached the ceiling of any node. */
  ceilings(): Map<string, ReportedCeiling> {
    const lowest = new Map<string, ReportedCeiling>()
    for (const { tenant, bytes, stopped, ...reported } of this.#all().flatMap(({ ceilings }) => ceilings)) {
      const kind = BACKLOG_KINDS.find((each) => each === reported.largestKind)
      if (kind === undefined) continue
      const known = lowest.get(tenant)
      const own = { bytes, largest: { kind, name: reported.largestName, bytes: reported.largestBytes } }
      const lower = known !== undefined && known.bytes <= bytes ? known : own
      lowest.set(tenant, { ...lower, stopped: new Set([...(known?.stopped ?? []), ...stopped]) })
    }
    return lowest
  }

  #all(): (SpaceReport & { node: NodeId })[] {
    return this.#keys.entries(KEY).flatMap(({ host, key, value }) => {
      const report = key === KEY ? decodeReport(value) : null
      return report === null ? [] : { ...report, node: host }
    })
  }
}

function reportType(): ReturnType<ReturnType<typeof storedSchemaOf>['lookupType']> {
  return storedSchemaOf('flockmq/node/v1/space.proto').lookupType('flockmq.node.v1.SpaceReport')
}

/** Returns null if the report is malformed. */
function decodeReport(bytes: Uint8Array): SpaceReport | null {
  const type = reportType()
  try {
    const { secondsUntilShort = null, ceilings } = type.toObject(type.decode(bytes), { longs: Number, defaults: true })
    return { secondsUntilShort, ceilings }
  } catch {
    return null
  }
}
