import { expect, test } from 'vitest'
import { clientNotices } from '../../../../src/features/doctor/clients.ts'

const NOW_MS = 1_800_000_000_000

function takeovers(clientId: string, count: number, minutesAgo: number) {
  const time = new Date(NOW_MS - minutesAgo * 60_000).toISOString()
  return Array(count).fill({ tenant: 'acme', clientId, time, detail: { reason: 'taken-over', address: '10.0.0.1' } })
}

test('only frequent and recent takeovers count, and a check that missed a running node says so', async () => {
  const events = [...takeovers('twin', 5, 14), ...takeovers('rare', 4, 1), ...takeovers('fixed', 9, 16)]
  const silent = [{ node: 'slow' }, { node: 'dead' }]
  const list = async ({ type }) => ({ events: type === 'client.disconnected' ? events : [], next: null, silent })
  const notices = await clientNotices({ list }, NOW_MS, Promise.resolve(['own', 'slow']))
  expect(notices.map(({ message }) => message)).toEqual([
    expect.stringMatching(/minutes: client "twin" of tenant acme \(5 times, from 10.0.0.1\)\. Devices/),
    expect.stringContaining('The clients of slow were not checked'),
  ])
})
