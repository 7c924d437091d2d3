/** The inputs of rules that have failed. Each rule has its own queue of dead letters. */
import { hashText } from '../../base/bytes/hash.ts'
import { deadLetterInbox } from '../../domain/dead-letter-inbox.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { DeadLetterClient, InboxKey } from '../../inbox/index.ts'
import type { Output, PublishContext, Ruling } from '../../mqtt/index.ts'
import type { RuleFailure } from '../../rules/contract.ts'
import { encodeRetry, idOf } from '../dead-letters/republish.ts'

export type DeadLetterStore = Pick<DeadLetterClient, 'isEnabled' | 'ceilingRefusal' | 'add'>

export function deadLetterKey(tenant: TenantId, name: string): InboxKey {
  return { tenant, inbox: deadLetterInbox({ kind: 'rule', name }) }
}

/** Identifies an output among those of its input, whatever its payload. Dead letters store the result. */
export function outputName({ rule, item, message }: Pick<Output, 'rule' | 'item' | 'message'>): string {
  return (hashText(`${rule}\0${item}\0${message.topic}`) >>> 0).toString(36)
}

export function describeFailure({ rule, field }: RuleFailure, problem: string): string {
  return `Message rule "${rule}" has failed${field === '' ? '' : ` in ${field}`}: ${problem}`
}

/** @param outputs those that are published although the rule has failed */
export function pendingDeadLetter(
  store: DeadLetterStore,
  tenant: TenantId,
  context: PublishContext,
  failure: RuleFailure,
  outputs: readonly Output[],
): Ruling['deadLetter'] {
  const key = deadLetterKey(tenant, failure.rule)
  const { user = '', ownQueues, retried } = context
  return {
    refusal: () => store.ceilingRefusal(key),
    store: (input) =>
      store.add(key, input, {
        reason: 'rule-failed',
        cause: describeFailure(failure, failure.redacted),
        detail: failure.message.slice(`${failure.redacted}: `.length),
        context: encodeRetry({ user, ownQueues, outputs: [...(retried?.outputs ?? []), ...outputs.map(outputName)] }),
        ...(context.dedup && { id: idOf(context.dedup) }),
      }),
  }
}
