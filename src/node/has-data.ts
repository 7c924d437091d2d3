import type { Engine } from '../kv/engine/engine.ts'

/**
 * The lowest key of tenant data in the persistent session store (`inbox`). Lower keys hold node records and session
 * deadlines, which are not user data.
 */
const FIRST_TENANT = Uint8Array.of(1)
const FAMILIES = [
  { family: 'dist', start: undefined },
  { family: 'inbox', start: FIRST_TENANT },
  { family: 'retain', start: undefined },
] as const

/** Whether the engine holds any user data: a session, a subscription or a retained message. */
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
