import type { Result } from '../../api-client/client.ts'
import { formatCsv, guardCell } from '../../stream/index.ts'
import { payloadOf } from '../commands/retained.ts'

type StreamMessage = Result<'GET /tenants/{tenant}/streams/{name}/messages'>['messages'][number]

export const CSV_HEADER = 'time,topic,payload,encoding,qos,retain,client_id,partition,offset\n'

const BINARY = /[^\P{Cc}\t\r\n]/u

/** Formats a message as a CSV row. A payload that is not printable text is written in base64. */
export function formatCsvRow(message: StreamMessage): string {
  const { time, topic, payload, qos, retain, clientId = '', partition, offset } = message
  const isText = payload !== undefined && !BINARY.test(payload)
  const content = isText
    ? [guardCell(payload), 'utf8']
    : [guardCell(Buffer.from(payloadOf(message)).toString('base64')), 'base64']
  const cells = [time, guardCell(topic), ...content, qos, String(retain), guardCell(clientId), partition, offset]
  return formatCsv([cells])
}
