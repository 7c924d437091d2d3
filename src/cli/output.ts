import { setTimeout as delay } from 'node:timers/promises'
import { escapeLines } from '../base/escape.ts'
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

/** Prints what was found: for people, or as JSON. */
export function show<Found>(flags: ShowFlags, found: Found, format: (found: Found) => string): number {
  process.stdout.write(flags.json ? formatJson(found, 2) : escapeLines(format(found)))
  return EXIT.ok
}

/**
 * Prints what `look` finds, and with `watch` again until Ctrl-C: one screen after the other, or a line of JSON each time.
 * Resolves with what was found.
 * @param everyMs between two looks
 */
export async function watch<Found>(
  flags: WatchFlags,
  { look, format, everyMs = WATCH_MS }: { look(): Promise<Found>; format(found: Found): string; everyMs?: number },
): Promise<Found> {
  if (!flags.watch) {
    const found = await look()
    show(flags, found, format)
    return found
  }
  for (;;) {
    const found = await look()
    const clear = process.stdout.isTTY ? CLEAR_SCREEN : ''
    process.stdout.write(flags.json ? formatJson(found) : `${clear}${escapeLines(format(found))}`)
    await delay(everyMs)
  }
}
