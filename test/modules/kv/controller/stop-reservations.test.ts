import { expect, test } from 'vitest'
import { activeReservations, encodeReservations } from '../../../../src/kv/controller/stop-reservations.ts'
import { metaCoprocessor, STOP_RESERVATIONS } from '../../../../src/kv/meta/index.ts'

const RESERVATION = { node: 'a', incarnation: 3, expiresMs: 1_000 }
const TEXT = '[{"node":"a","incarnation":3,"expiresMs":1000}]'
const active = (text: string) => activeReservations({ value: Buffer.from(text) }, { isFenced: () => false }, 999)

test('the stored list keeps its format, and a malformed one holds no reservation', () => {
  expect(Buffer.from(encodeReservations([RESERVATION])).toString()).toBe(TEXT)
  expect(active(TEXT)).toEqual([RESERVATION])
  for (const bad of ['', 'null', '{}', '[null]', '[{"node":"a","expiresMs":1000}]']) expect(active(bad)).toEqual([])
})

test('the first reservation can be stored on a full disk', () => {
  const changes = [{ ...STOP_RESERVATIONS, value: Buffer.from(TEXT), expected: 0 }]
  expect(metaCoprocessor.grows!({ type: 'set', changes })).toBe(false)
})
