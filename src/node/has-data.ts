import type { Engine } from '../kv/engine/engine.ts'

/** Below the first tenant `inbox` keeps what concerns nodes, and when sessions are due. */
const FIRST_TENANT = Uint8Array.of(1)
const FAMILIES = [
  { family: 'dist', start: undefined },
  { family: 'inbox', start: FIRST_TENANT },
  { family: 'retain', start: undefined },
] as const

/** Whether anything of users is stored: a session, a subscription, a retained message. */
export function hasStoredData(engine: Engine): boolean {
  return FAMILIES.some(({ family, start }) => {
    const cursor = engine.cursor(family, { start })
    try {
      return cursor.next()
    } finally {
      cursor.close()
    }
  })
}
