import { expect, test } from 'vitest'
import { memberNameLogger } from '../../../src/telemetry/member-name-logger.ts'

test('node ids become names in the message and stay ids in the fields', () => {
  const lines: [string, object, string][] = []
  const keep = (level: string) => (fields: object, message: string) => void lines.push([level, fields, message])
  const log = memberNameLogger(
    { debug: keep('debug'), info: keep('info'), warn: keep('warn'), error: keep('error') },
    (id) => ({ i1: 'n1', i2: 'n2' })[id] ?? null,
  )
  log.info({ host: 'i1', by: 'i2' }, 'Host i1 is asked, says i2')
  log.warn({ host: 'i9' }, 'Host i9 is i1')
  log.error({}, 'i1')
  log.debug({ host: 1 }, 'i2')
  log.info({ hosts: ['i1', 'i2'] }, 'i1 and i2 leave')
  expect(lines).toEqual([
    ['info', { host: 'i1', by: 'i2' }, 'Host n1 is asked, says n2'],
    ['warn', { host: 'i9' }, 'Host i9 is i1'],
    ['error', {}, 'i1'],
    ['debug', { host: 1 }, 'i2'],
    ['info', { hosts: ['i1', 'i2'] }, 'n1 and n2 leave'],
  ])
})

test('a node that only the fields mention is named there', () => {
  const id = crypto.randomUUID()
  const lines: object[] = []
  const keep = (fields: object) => void lines.push(fields)
  const log = memberNameLogger({ debug: keep, info: keep, warn: keep, error: keep }, (each) =>
    each === id ? 'n1' : null,
  )
  log.warn({ host: id, reason: `No link with ${id}` }, 'Node fenced')
  expect(lines).toEqual([{ node: 'n1', host: id, reason: 'No link with n1' }])
})
