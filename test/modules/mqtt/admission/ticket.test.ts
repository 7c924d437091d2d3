import { expect, test } from 'vitest'
import { BROKER_MS_MAX, Ticket } from '../../../../src/mqtt/admission/ticket.ts'

/** An arrival whose client got its CONNACK at 0 ms, and whose SUBSCRIBE took the broker until 800 ms. */
function afterSlowSubscribe() {
  const client = { hasPendingRequests: true, writtenBytes: 4, onArrived: () => {} }
  const ticket = new Ticket({ name: 'acme', isVerified: true }, 0, 0)
  ticket.open(client, 0)
  expect(ticket.poll(50)).toBe('pending')
  Object.assign(client, { hasPendingRequests: false, writtenBytes: 9 })
  expect(ticket.poll(800)).toBe('idle')
  return { client, ticket }
}

test('the first PUBLISH counts against the limit although the SUBSCRIBE was slow', () => {
  const { client, ticket } = afterSlowSubscribe()
  client.hasPendingRequests = true
  expect(ticket.poll(850)).toBe('pending')
  Object.assign(client, { hasPendingRequests: false, writtenBytes: 13 })
  expect(ticket.poll(1_600)).toBe('arrived')
})

test('an arrival ends when its client has sent nothing for 500 ms after a response', () => {
  const { ticket } = afterSlowSubscribe()
  expect([ticket.poll(1_299), ticket.poll(1_300)]).toEqual(['idle', 'arrived'])
})

test('an arrival ends 3 s after its CONNACK at the latest', () => {
  const { client, ticket } = afterSlowSubscribe()
  client.hasPendingRequests = true
  expect([ticket.poll(BROKER_MS_MAX - 1), ticket.poll(BROKER_MS_MAX)]).toEqual(['pending', 'arrived'])
})
