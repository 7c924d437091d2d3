import { stringify } from 'csv-stringify/sync'
import type { Result } from '../../api-client/client.ts'
import { payloadOf } from '../commands/retained.ts'

type StreamMessage = Result<'GET /tenants/{tenant}/streams/{name}/messages'>['messages'][number]

export const CSV_HEADER = 'time,topic,payload,encoding,qos,retain,client_id,partition,offset\n'

/**
 * The places where a spreadsheet could start a formula: the start of a cell, and after a character that it may take for
 * a delimiter. A comma is not among them, because the cell is then quoted. JSON such as `[1,-2]` thus stays intact.
 */
const FORMULA = /(?<=^|[;|\t\r\n])(?=(?:[^\S\t\r\n]|")*[=+\-@＝＋－＠])/g
const NUMBER = /^[+-]?\d+(\.\d+)?(e[+-]?\d+)?$/i
const BINARY = /[^\P{Cc}\t\r\n]/u

/** Formats a message as a CSV row. A payload that is not printable text is written in base64. */
export function formatCsvRow(message: StreamMessage): string {
  const { time, topic, payload, qos, retain, clientId = '', partition, offset } = message
  const isText = payload !== undefined && !BINARY.test(payload)
  const content = isText
    ? [guard(payload), 'utf8']
    : [guard(Buffer.from(payloadOf(message)).toString('base64')), 'base64']
  const cells = [time, guard(topic), ...content, qos, String(retain), guard(clientId), partition, offset]
  return stringify([cells], { quoted_match: /^\s|\s$|[;|\t\r]/ })
}

/** Inserts an apostrophe before each formula. A signed number is left alone, so that it can be plotted. */
function guard(cell: string): string {
  return NUMBER.test(cell) ? cell : cell.replaceAll(FORMULA, "'")
}
