import type { Logger } from '../../logging.ts'

/** Internals that this version of Node.js lacks or forbids, and what that means for the operator. */
export interface MissingInternals {
  missing: string
  effect: string
}

export function logMissing(log: Pick<Logger, 'warn'>, fields: MissingInternals & { listener?: string }): void {
  log.warn(
    { ...fields, nodejs: process.version },
    'Node.js internals are missing: using the public API. See docs/start/installation.md for the supported versions',
  )
}
