import { once } from 'node:events'
import { escapeLines } from '../../../base/text/escape.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { formatBytes } from '../../../command/table.ts'

/** Maximum output of `--last`, which is read newest first and so must be buffered. */
const LAST_BYTES_MAX = 256 * 1024 * 1024

/**
 * Prints pages of lines. The next page is taken only when the output has accepted the last. The header waits for the
 * first page, so that a refused request prints nothing.
 * @param isReversed whether the pages and their lines come newest first
 */
export async function printPages(pages: AsyncIterable<string[]>, header: string, isReversed: boolean): Promise<void> {
  let before = process.stdout.isTTY ? header.replace(/^\uFEFF/, '') : header
  for await (const lines of isReversed ? await reversed(pages) : pages) {
    const text = before + lines.join('')
    before = ''
    if (!process.stdout.write(process.stdout.isTTY ? escapeLines(text) : text)) await once(process.stdout, 'drain')
  }
}

async function reversed(pages: AsyncIterable<string[]>): Promise<string[][]> {
  const all: string[][] = []
  let bytes = 0
  for await (const lines of pages) {
    for (const line of lines) bytes += Buffer.byteLength(line)
    if (bytes > LAST_BYTES_MAX) {
      const advice = 'ask for fewer, or use --from, which has no limit'
      throw new CommandError(EXIT.failed, `The messages of --last exceed ${formatBytes(LAST_BYTES_MAX)}: ${advice}`)
    }
    all.push(lines.reverse())
  }
  return all.reverse()
}
