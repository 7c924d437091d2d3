import { EventEmitter } from 'node:events'
import { expect, test, vi } from 'vitest'
import { InvariantError } from '../../../../src/base/assert.ts'
import { silentLogger } from '../../../../src/base/logging.ts'
import { FaultBoundary } from '../../../../src/base/net/fault-boundary.ts'

function covered() {
  const [error, close] = [vi.fn(), vi.fn()]
  const boundary = new FaultBoundary({ ...silentLogger, error }, {}, close)
  const emitter = new EventEmitter().on('throw', (thrown) => {
    throw thrown
  })
  boundary.cover(emitter)
  return { boundary, emitter, close, counts: () => error.mock.calls.map(([fields]) => fields.count) }
}

test('repeats of a bug are logged ever more rarely, whatever their message, and hide no other bug', () => {
  const { emitter, close, counts } = covered()
  for (let i = 0; i < 10; i++) emitter.emit('throw', new TypeError(`input ${i}`))
  emitter.emit('throw', new TypeError('another place'))
  emitter.emit('throw', undefined)
  expect(counts()).toEqual([1, 2, 4, 8, 1, 1])
  expect(close).toHaveBeenCalledTimes(12)
})

test('a broken invariant passes, and so does any exception after the boundary is lifted', () => {
  const { boundary, emitter, close } = covered()
  expect(() => emitter.emit('throw', new InvariantError('broken'))).toThrow('broken')
  boundary.lift()
  for (let i = 0; i < 2; i++) expect(() => emitter.emit('throw', new TypeError('bug'))).toThrow('bug')
  expect(close).not.toHaveBeenCalled()
})
