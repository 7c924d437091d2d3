import { expect, test, vi } from 'vitest'
import { readTrace } from '../../../../src/features/diagnostics/cli/traces.ts'

test('an unresponsive node is reported once, separately from the events', async () => {
  const silent = [{ node: 'n2', error: 'it is dead' }]
  const event = { time: 't', node: 'n1', clientId: 'a', type: 'client.connected', reasonCode: 0, detail: {} } as const
  const of = { id: 'id', client: 'a', topic: null, address: null, until: 't' }
  const pages = ['x', 'y', null].map((next) => ({ ...of, events: [event], lost: 0, next, silent }))
  const said: string[] = []
  const spies = [
    vi.spyOn(process.stdout, 'write').mockReturnValue(true),
    vi.spyOn(process.stderr, 'write').mockImplementation((text) => said.push(String(text)) > 0),
  ]
  await readTrace('id', { tenant: 'acme' }, async () => pages.shift()!)
  for (const spy of spies) spy.mockRestore()
  expect(said.join('')).toBe('node n2 did not respond: it is dead\n')
})
