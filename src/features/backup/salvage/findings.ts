import { equalKeys, keyAfter, overlaps } from '../../../kv/engine/bytes.ts'
import type { Bounds, Family } from '../../../kv/engine/engine.ts'
import type { CopyFindings, Loss } from '../../../kv/engine/salvage/contract.ts'
import { nameRecord } from '../../mend.ts'
import { META_RANGE, SALVAGED } from './key-spaces.ts'

/**
 * All kinds but `damage` make the result incomplete.
 * - `access`: deleted users and tokens, old passwords and old permissions may have returned, and bans may be missing.
 * - `missing`: records that are known to be lost.
 * - `uncertain`: records that may be missing or outdated. Deleted ones may have returned.
 * - `rebuilt`: messages survived, but their session or stream did not.
 * - `damage`: a fault of a file, which on its own cost no data.
 */
export const FINDING_KINDS = ['access', 'missing', 'uncertain', 'rebuilt', 'damage'] as const

export interface Finding {
  kind: (typeof FINDING_KINDS)[number]
  text: string
}

/** With more lost spans than this, the whole family counts as affected. */
const SPANS_MAX = 1_000
const EFFECT = 'may be missing or outdated, and deleted ones may have returned'

/** Puts the findings of a salvage into users' terms. It passes them on rather than keeping them. */
export class Findings implements CopyFindings {
  isComplete = true
  readonly #listener: (finding: Finding) => void
  readonly #spans = new Map<Family, Bounds[]>()
  #previous = ''
  #hasAccessWarning = false

  constructor(listener: (finding: Finding) => void) {
    this.#listener = listener
  }

  add(kind: Finding['kind'], text: string): void {
    this.isComplete &&= kind === 'damage'
    if (text !== this.#previous) this.#listener({ kind, text })
    this.#previous = text
  }

  damaged(file: string, problem: string): void {
    this.add('damage', `${file}: ${problem}`)
  }

  lost(loss: Loss): void {
    const effect = isOneKey(loss) ? 'unreadable, so it is probably missing or outdated' : EFFECT
    if (this.#remember(loss)) this.add('uncertain', `${describeLoss(loss)}: ${effect}`)
  }

  undeleted(loss: Loss): void {
    if (this.#remember(loss)) this.add('uncertain', `${describeLoss(loss)}: deleted ones may have returned`)
  }

  unknown(reason: string): void {
    this.add('uncertain', `records of any kind ${EFFECT}: ${reason}`)
    this.warnOfAccess()
  }

  warnOfAccess(): void {
    if (this.#hasAccessWarning) return
    this.#hasAccessWarning = true
    this.add(
      'access',
      'deleted users and API tokens, old passwords and old permissions may have returned, and bans and denials may be missing; review them before you admit clients',
    )
  }

  /** Whether the latest state of any of these keys is unknown. */
  affects(family: Family, bounds: Bounds): boolean {
    return this.#spans.get(family)?.some((span) => overlaps(span, bounds)) ?? false
  }

  /** Returns false for the families of Raft. Their losses are reported with the ranges that they affect. */
  #remember({ family, first, last }: Loss): boolean {
    const spans = this.#spans.getOrInsert(family, [])
    if (spans.length < SPANS_MAX) spans.push({ start: first && Buffer.from(first), end: last && keyAfter(last) })
    else spans[0] = {}
    return family !== 'raft' && family !== 'meta'
  }
}

function isOneKey({ first, last }: Loss): boolean {
  return first !== undefined && last !== undefined && equalKeys(first, last)
}

/** Names a record, or the records of a span, by tenant, topic or client id. */
export function describeLoss(loss: Loss): string {
  const [first, last] = [loss.first, loss.last].map((key) => key && nameRecord(loss.family, key))
  if (isOneKey(loss)) return first!
  const { label } = SALVAGED.find(({ name }) => name === loss.family) ?? META_RANGE
  return `${label}${first ? `, from the ${first}` : ''}${last ? `, up to the ${last}` : ''}`
}
