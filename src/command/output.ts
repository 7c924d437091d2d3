import { setTimeout as delay } from 'node:timers/promises'
import { escapeLines } from '../base/text/escape.ts'
import { EXIT } from './exit.ts'
import { formatJson } from './table.ts'
import type { NodeFlags } from './target.ts'

export interface ShowFlags extends NodeFlags {
  json?: boolean
}

export interface WatchFlags extends ShowFlags {
  watch?: boolean
}

const WATCH_MS = 1_000
const CLEAR_SCREEN = '\x1b[H\x1b[2J'

/** Prints a result as text, or as JSON with `--json`. */
export function show<Found>(flags: ShowFlags, found: Found, format: (found: Found) => string): number {
  process.stdout.write(flags.json ? formatJson(found, 2) : escapeLines(format(found)))
  return EXIT.ok
}

/**
 * Runs a CLI command's `query`, prints the result and resolves with it. With `--watch`, repeats this until Ctrl-C, and
 * each time redraws the screen or prints one line of JSON.
 * @param everyMs delay between refreshes
 */
export async function watch<Found>(
  flags: WatchFlags,
  { query, format, everyMs = WATCH_MS }: { query(): Promise<Found>; format(found: Found): string; everyMs?: number },
): Promise<Found> {
  if (!flags.watch) {
    const found = await query()
    show(flags, found, format)
    return found
  }
  for (;;) {
    const found = await query()
    const clear = process.stdout.isTTY ? CLEAR_SCREEN : ''
    process.stdout.write(flags.json ? formatJson(found) : `${clear}${escapeLines(format(found))}`)
    await delay(everyMs)
  }
}
