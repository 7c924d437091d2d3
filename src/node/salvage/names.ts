import { equalKeys } from '../../kv/engine/bytes.ts'
import type { Loss } from '../../kv/engine/salvage/contract.ts'
import { nameRecord } from '../mend/records.ts'
import { META_RANGE, SALVAGED } from './key-spaces.ts'

export function isOneKey({ first, last }: Loss): boolean {
  return first !== undefined && last !== undefined && equalKeys(first, last)
}

/** Names a record, or the records of a span, by tenant, topic or client id. */
export function describeLoss(loss: Loss): string {
  const [first, last] = [loss.first, loss.last].map((key) => key && nameRecord(loss.family, key))
  if (isOneKey(loss)) return first!
  const { label } = SALVAGED.find(({ name }) => name === loss.family) ?? META_RANGE
  return `${label}${first ? `, from the ${first}` : ''}${last ? `, up to the ${last}` : ''}`
}
