import { isTenantName } from '../../auth/identity.ts'
import type { KeySpaceSalvage } from '../../services/salvage.ts'
import { RetainExporter } from '../export.ts'
import { retainCoprocessor } from '../store/coprocessor.ts'
import { readLastValue } from '../store/last-value.ts'
import { lastValueOwner, readSlot, readSlotMessage, tenantOf } from '../store/schema.ts'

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
