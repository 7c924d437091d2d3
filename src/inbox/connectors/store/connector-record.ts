import { BOOLEAN, struct, VARINT, type ValueOf } from '../../../base/bytes/fields.ts'
import { plainRecord } from '../../store/records.ts'
import { KIND_CONNECTOR } from '../../store/schema.ts'

/**
 * A connector's queue is stored like a persistent session. This record holds the extra fields that only connectors
 * need.
 */
export type ConnectorRecord = ValueOf<typeof FIELDS>
const FIELDS = struct({
  /**
   * True if the connector was deleted. Its queued messages are then removed, and this record remains as a tombstone.
   */
  retired: BOOLEAN,
  /** The version of the connector's definition that the queue was last configured with. */
  version: VARINT,
  /** Number of messages that the queue has dropped because it was full. */
  dropped: VARINT,
  /**
   * After a connector's queue has refused a message, it refuses all messages until this time. That keeps a publisher's
   * later messages from overtaking the refused one.
   */
  refusingUntilMs: VARINT,
})

export const CONNECTOR_RECORD = plainRecord(KIND_CONNECTOR, FIELDS)
