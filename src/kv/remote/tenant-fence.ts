import { BrokerError } from '../../base/errors.ts'
import { isMapping } from '../../base/options/mapping.ts'
import { tenantOfKey } from '../client/tenant-shares.ts'
import type { PartialRefusal } from '../client/transport.ts'
import type { MetaCommand, MetaObserver } from '../meta/index.ts'
import {
  decodeNotice,
  hasNotices,
  NOTICES_SECTION,
  noticeName,
  noticeOf,
  tenantsOfCommand,
} from '../meta/tenant-deletions.ts'
import type { KeySpaceName } from '../range/coprocessor.ts'

/** The fences in a voter's copy of the cluster metadata, by the names of their notices. */
export interface FenceReport {
  revision: number
  notices: string[]
}

/** Maximum fences in a report, so that it does not delay the vote that follows it. */
const REPORTED_FENCES_MAX = 4_096
const FENCED = 'The tenant was deleted while this node was unreachable'

/** Returns the tenants that a request to a range concerns. A query has no `command`. */
export function tenantsOfRequest(keySpace: KeySpaceName, key: Uint8Array, command: unknown): string[] {
  if (keySpace !== 'cluster') return [tenantOfKey(key)]
  return command === undefined ? [] : tenantsOfCommand(command as MetaCommand)
}

/**
 * Knows which processes have missed the deletion of which tenants. What such a process sends for that tenant comes from the
 * former customer, and must not reach the next.
 */
export class TenantFences {
  readonly #meta: Pick<MetaObserver, 'state'>
  /** The newest report of a voter. It counts until this process's copy of the metadata has reached its revision. */
  #reported = { revision: 0, notices: new Set<string>() }

  constructor(meta: Pick<MetaObserver, 'state'>) {
    this.#meta = meta
  }

  has(member: string, tenant: string): boolean {
    const { state } = this.#meta
    if (this.#isBehind && this.#reported.notices.has(noticeName(member, tenant))) return true
    return state.settings.has(NOTICES_SECTION) && noticeOf(state, member, tenant)?.isFenced === true
  }

  /** Returns the refusal of the fenced requests in a batch, or null if it has none. */
  refusal(
    from: string,
    keySpace: KeySpaceName,
    { keys, commands }: { keys: readonly Uint8Array[]; commands?: readonly unknown[] },
  ): BrokerError | null {
    if (!this.#isBehind && !hasNotices(this.#meta.state, from)) return null
    const isFenced = (tenant: string): boolean => this.has(from, tenant)
    const refused = keys.flatMap((key, at) =>
      tenantsOfRequest(keySpace, key, commands?.[at]).some(isFenced) ? at : [],
    )
    if (refused.length === 0) return null
    const hint: PartialRefusal = { refused }
    return new BrokerError('NOT_AUTHORIZED', FENCED, { hint })
  }

  /** Returns the refusal of a call whose field `tenant` names a tenant for which the caller is fenced, or null. */
  callRefusal(from: string, { tenant }: { tenant?: unknown }): BrokerError | null {
    return typeof tenant === 'string' && this.has(from, tenant) ? new BrokerError('NOT_AUTHORIZED', FENCED) : null
  }

  /** Returns the fences that a candidate must know before it leads, or null if it has acknowledged every deletion. */
  reportFor(candidate: string): FenceReport | null {
    const { state } = this.#meta
    if (!hasNotices(state, candidate)) return null
    const notices: string[] = []
    for (const notice of state.settings.get(NOTICES_SECTION)!.values()) {
      if (decodeNotice(notice).isFenced && notices.push(notice.name) === REPORTED_FENCES_MAX) break
    }
    return notices.length === 0 ? null : { revision: state.revision, notices }
  }

  /** Takes a voter's report. A malformed one is ignored. */
  learn(report: unknown): void {
    if (!isMapping(report)) return
    const { revision, notices } = report
    if (typeof revision === 'number' && Array.isArray(notices) && revision > this.#reported.revision)
      this.#reported = { revision, notices: new Set(notices) }
  }

  get #isBehind(): boolean {
    return this.#meta.state.revision < this.#reported.revision
  }
}
