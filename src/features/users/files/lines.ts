import { BrokerError } from '../../../base/errors.ts'
import { encoding } from '../../../base/io/libraries.ts'

export interface Line {
  /** The line number, from 1. */
  number: number
  text: string
}

export type Chunks = AsyncIterable<Uint8Array> | Iterable<Uint8Array>

/** The file is decoded in pieces of this many bytes. This limits the work needed to produce one batch of lines. */
const PIECE_BYTES = 32 * 1024
/**
 * Maximum length of a line in an imported file of users. The limit is high because a JSON file may have all users on
 * one line.
 */
export const LINE_CHARS_MAX = 16 * 1024 * 1024

export function invalidLine(number: number, problem: string): BrokerError {
  return new BrokerError('INVALID_ARGUMENT', `Line ${number}: ${problem}`)
}

/** Decodes UTF-8, or UTF-16 with a byte order mark, and returns the lines that are not blank, in batches. */
export async function* readLines(chunks: Chunks): AsyncGenerator<Line[]> {
  let number = 0
  let rest = ''
  /**
   * True if the previous piece of input ended with CR. An LF at the start of the next piece then completes that line
   * ending.
   */
  let afterReturn = false
  for await (const piece of decode(chunks)) {
    if (piece === '') continue
    const parts = (afterReturn ? piece.replace(/^\n/, '') : piece).split(/\r\n?|\n/)
    afterReturn = piece.endsWith('\r')
    parts[0] = rest + parts[0]
    rest = parts.pop()!
    if (rest.length > LINE_CHARS_MAX) {
      throw invalidLine(number + parts.length + 1, `it is longer than ${LINE_CHARS_MAX} characters`)
    }
    const lines: Line[] = []
    for (const text of parts) {
      number++
      if (text.includes('\0')) throw notText()
      if (text.trim() !== '') lines.push({ number, text })
    }
    if (lines.length > 0) yield lines
  }
}

async function* decode(chunks: Chunks): AsyncGenerator<string> {
  let decoder: InstanceType<typeof TextDecoder> | null = null
  let head: Uint8Array = Buffer.alloc(0)
  const next = (bytes: Uint8Array, stream: boolean) => {
    decoder ??= new TextDecoder(encoding().getBOMEncoding(bytes) ?? 'utf-8', { fatal: true })
    try {
      return decoder.decode(bytes, { stream })
    } catch {
      throw notText()
    }
  }
  for await (const chunk of chunks) {
    const bytes: Uint8Array = head.length === 0 ? chunk : Buffer.concat([head, chunk])
    // The byte order mark of UTF-16 has two bytes, so hold the input back until both have arrived.
    head = decoder === null && bytes.length < 2 ? bytes : Buffer.alloc(0)
    if (head.length > 0) continue
    for (let at = 0; at < bytes.length; at += PIECE_BYTES) yield next(bytes.subarray(at, at + PIECE_BYTES), true)
  }
  yield `${next(head, false)}\n`
}

function notText(): BrokerError {
  return new BrokerError(
    'INVALID_ARGUMENT',
    'The file is not text in UTF-8, or in UTF-16 with a byte order mark: in a spreadsheet, save it as "CSV UTF-8"',
  )
}
