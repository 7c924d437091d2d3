/**
 * The stages of a slow node. Each includes the measures of the one before it, except that `returning` ends those of
 * `withdrawn`.
 *
 * - `demoted`: it leads no ranges.
 * - `evicting`: it is not ready, refuses new clients and disconnects those that it has.
 * - `withdrawn`: it has no clients and renews no match lease, so other nodes do not wait for it.
 * - `returning`: it still refuses clients, until gossip has made the other nodes wait for it again.
 */
export const STAGES = ['healthy', 'demoted', 'evicting', 'withdrawn', 'returning'] as const
export type Stage = (typeof STAGES)[number]

export const CAUSES = ['cpu', 'network', 'disk'] as const
export type Cause = (typeof CAUSES)[number]

/** Why a node is slow. `detail` compares its measurement with that of its peers, for an operator. */
export interface Finding {
  cause: Cause
  detail: string
}

/**
 * What a node gossips so that the nodes can compare themselves. A node publishes it only while some node has a symptom,
 * or while it has a failed link, so a healthy cluster gossips nothing.
 */
export interface SpeedReport {
  stage: Stage
  /** The reason for the stage, or null if it is `healthy`. */
  finding: Finding | null
  /** A measurement that is beyond its absolute limit. That is no finding yet, because the peers may be as slow. */
  symptom: Cause | null
  /** A high percentile of the recent round trips to each peer that has responded or timed out often enough. */
  roundTripMs: Readonly<Record<string, number>>
  /** The recent duration of a sync, or null if there was none. */
  syncMs: number | null
  /** The cores that the process gets while it has work, up to 1. */
  cores: number
  /** The fraction of the time for which its event loop has work. */
  busy: number
  /** The further clients that the node could take now, or null if it serves none or is not ready. */
  spareConnections: number | null
  /** The live nodes that this node cannot connect to. */
  failedLinks: readonly string[]
}

const DETAIL_CHARS_MAX = 200

/** Encodes a report as JSON, so that a later release can add fields. */
export function encodeSpeedReport(report: SpeedReport): string {
  return JSON.stringify(report)
}

/** Decodes a report. Returns null if it is malformed, or has a stage that this release does not know. */
export function decodeSpeedReport(text: string): SpeedReport | null {
  try {
    const { stage, finding, symptom, roundTripMs, syncMs, cores, busy, spareConnections, failedLinks } =
      JSON.parse(text)
    if (!STAGES.includes(stage) || !isAmount(cores) || !isAmount(busy)) return null
    const isKnown = CAUSES.includes(finding?.cause) && typeof finding.detail === 'string'
    const roundTrips = Object.entries(roundTripMs).filter((entry): entry is [string, number] => isAmount(entry[1]))
    return {
      stage,
      finding: isKnown ? { cause: finding.cause, detail: finding.detail.slice(0, DETAIL_CHARS_MAX) } : null,
      symptom: CAUSES.includes(symptom) ? symptom : null,
      roundTripMs: Object.fromEntries(roundTrips),
      syncMs: isAmount(syncMs) ? syncMs : null,
      cores,
      busy,
      spareConnections: isAmount(spareConnections) ? spareConnections : null,
      failedLinks: failedLinks.filter((id: unknown) => typeof id === 'string'),
    }
  } catch {
    return null
  }
}

function isAmount(value: unknown): value is number {
  return Number.isFinite(value) && (value as number) >= 0
}
