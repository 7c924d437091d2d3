import type { Result } from '../../../api-client/client.ts'
import type { CsvDialect } from '../../../stream/index.ts'
import { payloadOf } from '../../retain/cli/retained.ts'

type StreamMessage = Result<'GET /tenants/{tenant}/streams/{name}/messages'>['messages'][number]

export const CSV_COLUMNS = ['time', 'topic', 'payload', 'encoding', 'qos', 'retain', 'client_id', 'partition', 'offset']

const BINARY = /[^\P{Cc}\t\r\n]/u

/** Formats a message as a CSV row. A payload that is not printable text is written in base64. */
export function formatCsvRow(message: StreamMessage, csv: CsvDialect): string {
  const { time, topic, payload, qos, retain, clientId = '', partition, offset } = message
  const isText = payload !== undefined && !BINARY.test(payload)
  const content = isText
    ? [csv.payload(payload), 'utf8']
    : [csv.text(Buffer.from(payloadOf(message)).toString('base64')), 'base64']
  const cells = [time, csv.text(topic), ...content, qos, String(retain), csv.text(clientId), partition, offset]
  return csv.format([cells])
}
