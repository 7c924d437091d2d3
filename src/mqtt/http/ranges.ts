/** Conditional and range requests for a retained message (RFC 9110, sections 13 and 14). */
import { createHash } from 'node:crypto'
import type { IncomingMessage } from 'node:http'
import { RequestRefused } from './responses.ts'

/** The bytes `[start, end)` of a payload that a response has, with the headers that describe them. */
export interface Part {
  status: 200 | 206 | 304
  headers: Record<string, string>
  start: number
  end: number
}

/** The tag depends only on the payload, so a download can resume on any node, and after the same bytes are published again. */
export function entityTagOf(payload: Uint8Array): string {
  return `"${createHash('sha256').update(payload).digest('base64url')}"`
}

/** Throws 412 or 416. A Range header that is malformed, or has several ranges, selects the whole payload. */
export function selectPart(request: Pick<IncomingMessage, 'method' | 'headers'>, tag: string, length: number): Part {
  const { range = '', 'if-range': ifRange = tag, 'if-match': match = '*', 'if-none-match': noneMatch } = request.headers
  const headers: Record<string, string> = { ETag: tag, 'Accept-Ranges': 'bytes' }
  if (match !== '*' && !match.split(',').some((each) => each.trim() === tag)) {
    throw new RequestRefused(412, 'The retained message does not have the ETag in If-Match')
  }
  const whole: Part = { status: 200, headers, start: 0, end: length }
  if (noneMatch === '*' || noneMatch?.includes(tag)) return { status: 304, headers, start: 0, end: length }
  const [, first = '', last = ''] = /^bytes=(\d*)-(\d*)$/i.exec(range) ?? []
  if (request.method !== 'GET' || ifRange !== tag || first + last === '') return whole
  const isClosed = first !== '' && last !== ''
  if (isClosed && Number(last) < Number(first)) return whole
  const start = first === '' ? Math.max(0, length - Number(last)) : Number(first)
  if (start >= length) {
    const refusal = new RequestRefused(416, `The range is outside the payload of ${length} bytes`)
    refusal.headers['Content-Range'] = `bytes */${length}`
    throw refusal
  }
  const end = isClosed ? Math.min(length, Number(last) + 1) : length
  headers['Content-Range'] = `bytes ${start}-${end - 1}/${length}`
  return { status: 206, headers, start, end }
}
