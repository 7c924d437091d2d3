import { BOOLEAN, struct, VARINT } from '../../store/fields.ts'
import { plainRecord } from '../../store/records.ts'
import { KIND_CONNECTOR } from '../../store/schema.ts'

/**
 * A connector's queue is stored like a persistent session. This record holds the extra fields that only connectors
 * need.
 */
export interface ConnectorRecord {
  /** The version of the connector's definition that the queue was last configured with. */
  version: number
  /** Number of messages that the queue has dropped because it was full. */
  dropped: number
  /**
   * After a connector's queue has refused a message, it refuses all messages until this time. That keeps a publisher's
   * later messages from overtaking the refused one.
   */
  refusingUntilMs: number
  /**
   * True if the connector was deleted. Its queued messages are then removed, and this record remains as a tombstone.
   */
  retired: boolean
}

const FIELDS = struct<ConnectorRecord>({ retired: BOOLEAN, version: VARINT, dropped: VARINT, refusingUntilMs: VARINT })

export const CONNECTOR_RECORD = plainRecord(KIND_CONNECTOR, FIELDS)
