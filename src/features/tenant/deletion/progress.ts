import { asBuffer } from '../../../base/bytes/binary.ts'
import type { NodeId } from '../../../domain/ids.ts'
import type { MetaState } from '../../../kv/meta/index.ts'
import { noticeOf } from '../../../kv/meta/tenant-deletions.ts'

export const DELETION_STEPS = ['queued', 'disconnecting', 'removing', 'finishing'] as const

export interface DeletionProgress {
  step: (typeof DELETION_STEPS)[number]
  /** Why the step has failed so far. It is retried. */
  problem: string | null
}

export const QUEUED: DeletionProgress = { step: 'queued', problem: null }

export function encodeProgress({ step, problem }: DeletionProgress): Uint8Array {
  return Buffer.from(JSON.stringify({ step, problem }))
}

/** The progress is only shown, so an unreadable value does no harm. */
export function decodeProgress(value: Uint8Array): DeletionProgress {
  try {
    const { step, problem } = JSON.parse(asBuffer(value).toString())
    return DELETION_STEPS.includes(step) ? { step, problem: typeof problem === 'string' ? problem : null } : QUEUED
  } catch {
    return QUEUED
  }
}

/** Returns the processes whose acknowledgement a tenant's deletion waits for. */
export function awaitedMembers(state: MetaState, tenant: string): NodeId[] {
  return [...state.members.values()].flatMap(({ host }) =>
    noticeOf(state, host, tenant)?.isFenced === false ? host : [],
  )
}
