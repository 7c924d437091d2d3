import { isTenantName } from '../../auth/identity.ts'
import type { KeySpaceSalvage } from '../../services/salvage.ts'
import { RetainExporter } from '../export.ts'
import { retainCoprocessor } from '../store/coprocessor.ts'
import { readSlot, readSlotMessage, tenantOf } from '../store/schema.ts'

export const RETAIN_SALVAGE: KeySpaceSalvage = {
  label: 'retained messages',
  coprocessor: retainCoprocessor,
  recognizes(key, value) {
    const { message, timestamp } = readSlot(value)
    if (!isTenantName(tenantOf(key)) || !Number.isSafeInteger(timestamp) || timestamp <= 0) return false
    return !message || readSlotMessage(key, value).payload.length > 0
  },
  open({ ranges, verify }) {
    verify()
    return { retain: new RetainExporter(ranges) }
  },
}
