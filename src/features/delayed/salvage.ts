import { delayedCoprocessor } from '../../delayed/store/coprocessor.ts'
import { decodeRecord, ID_BYTES, PART, parseKey } from '../../delayed/store/schema.ts'
import { exportPage } from '../../delayed/store-client.ts'
import { isValidTopicName } from '../../domain/topic.ts'
import type { KeySpaceSalvage } from '../salvage.ts'

export const DELAYED_SALVAGE: KeySpaceSalvage = {
  label: 'delayed messages',
  coprocessor: delayedCoprocessor,
  recognizes(key, value) {
    const { part, suffix } = parseKey(key)
    return part === PART.message && suffix.length === ID_BYTES && isValidTopicName(decodeRecord(value).message.topic)
  },
  async open({ ranges, reconcile }) {
    await reconcile()
    return { delayed: { exportPage: exportPage.bind(null, ranges) } }
  },
}
