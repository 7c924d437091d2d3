import { jsonFields } from '../../base/text/json.ts'

/** What a node gossips about its own faults. A node without faults publishes no report. */
export interface NodeReport {
  /**
   * True if a fault on the reporting node itself, rather than elsewhere in the cluster, keeps it from accepting any
   * clients.
   */
  blocked: boolean
  /** The nodes that are alive in gossip but that this node cannot connect to. */
  failedLinks: readonly string[]
  /** The ranges whose replica on the reporting node has halted and serves no more requests. */
  halted: readonly string[]
}

export const NO_FAULTS: NodeReport = { blocked: false, failedLinks: [], halted: [] }

/** Limits on the lists in a node's fault report. They keep the report below the 16 KiB maximum of a gossiped value. */
const LINKS_MAX = 256
const HALTED_MAX = 64

/** Encodes a node's fault report as JSON, so that a later release can add fields. */
export function encodeReport({ blocked, failedLinks, halted }: NodeReport): string {
  return JSON.stringify({ blocked, failedLinks: failedLinks.slice(0, LINKS_MAX), halted: halted.slice(0, HALTED_MAX) })
}

/** Decodes a node's fault report. A missing or malformed report is treated as reporting no faults. */
export function decodeReport(bytes: Uint8Array | null): NodeReport {
  if (bytes === null) return NO_FAULTS
  const { blocked, failedLinks, halted } = jsonFields(bytes)
  return { blocked: blocked === true, failedLinks: stringsOf(failedLinks), halted: stringsOf(halted) }
}

function stringsOf(value: unknown): string[] {
  return Array.isArray(value) ? value.filter((item) => typeof item === 'string') : []
}
