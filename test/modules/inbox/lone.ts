import { inboxCoprocessor } from '../../../src/inbox/store/coprocessor.ts'
import type { Effect } from '../../../src/inbox/store/effects.ts'
import type { Command, Response } from '../../../src/inbox/store/tables.ts'
import { MemoryEngine } from '../../../src/kv/engine/memory/engine.ts'
import { engineReader } from '../../../src/kv/range/boundary.ts'
import { START_MS } from './harness.ts'

/** The coprocessor on a single range without Raft. Each batch is applied directly. */
export class Lone {
  readonly engine = new MemoryEngine()
  readonly reader = engineReader(this.engine, 'inbox')
  nowMs = START_MS
  index = 0
  effects: Effect[] = []

  apply(...commands: Command[]): Response[] {
    const context = { nowMs: this.nowMs, index: ++this.index, boundary: {} }
    const { writes, responses, effects } = inboxCoprocessor.mutate(commands, this.reader, context)
    this.engine.apply({ writes: writes.map((write) => ({ family: 'inbox', write })), sync: false })
    this.effects = effects
    return responses
  }

  query(query: Parameters<typeof inboxCoprocessor.query>[0]) {
    return inboxCoprocessor.query(query, this.reader, { nowMs: this.nowMs, boundary: {} })
  }

  /** A dump of all stored keys and values. */
  get state(): string[] {
    const cursor = this.engine.cursor('inbox', {})
    const lines: string[] = []
    while (cursor.next()) {
      lines.push(`${Buffer.from(cursor.key).toString('latin1')} = ${Buffer.from(cursor.value).toString('latin1')}`)
    }
    return lines
  }
}
