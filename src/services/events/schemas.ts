/** Schemas of the route for recent events. */
import { field, record, TEXT } from '../../api/schema.ts'

/**
 * The API schema of a broker event, such as a client's disconnection. Traces and the list of recent events both use it.
 */
export const EVENT_FIELDS = {
  time: field('string', 'When the event occurred, in ISO 8601.'),
  node: field('string', 'The node that recorded the event.'),
  type: field('string', 'The event type, such as `client.disconnected`.'),
  clientId: TEXT,
  reasonCode: field('integer', 'The MQTT reason code, or 0.'),
  detail: record(field(['string', 'number', 'boolean']), { description: 'The fields that depend on the event type.' }),
}
