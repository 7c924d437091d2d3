import { isTenantName } from '../../domain/ids.ts'
import { RetainExporter } from '../../retain/export.ts'
import { retainCoprocessor } from '../../retain/store/coprocessor.ts'
import { readLastValue } from '../../retain/store/last-value.ts'
import { lastValueOwner, readSlot, readSlotMessage, tenantOf } from '../../retain/store/schema.ts'
import type { KeySpaceSalvage } from '../salvage.ts'

export const RETAIN_SALVAGE: KeySpaceSalvage = {
  label: 'retained messages',
  coprocessor: retainCoprocessor,
  recognizes(key, value) {
    const { message, timestamp } = readSlot(value)
    const owner = lastValueOwner(tenantOf(key))
    if (owner !== null) return isTenantName(owner) && readLastValue(value).publishedMs > 0
    if (!isTenantName(tenantOf(key)) || !Number.isSafeInteger(timestamp) || timestamp <= 0) return false
    return !message || readSlotMessage(key, value).payload.length > 0
  },
  async open({ ranges, reconcile }) {
    await reconcile()
    return { retain: new RetainExporter(ranges) }
  },
}
