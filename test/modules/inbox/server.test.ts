import { expect, test } from 'vitest'
import { systemClock } from '../../../src/base/time/clock.ts'
import type { Member } from '../../../src/cluster/member-list.ts'
import { INBOX_SERVICE, InboxClient, type InboxHead, type InboxKey, InboxServer } from '../../../src/inbox/index.ts'
import type { InboxServerParts, SubscriptionEditor } from '../../../src/inbox/server.ts'
import { InProcessServices } from '../rpc/service-rig.ts'

test('an offline session is subscribed by a node with the mqtt role, if there is one', async () => {
  const done: string[] = []
  const members = [
    { id: 'id-inbox', state: 'alive', roles: ['inbox'] },
    { id: 'id-mqtt', state: 'alive', roles: ['mqtt'] },
  ]
  const services = new InProcessServices(() => members as unknown as Member[])
  const head = async (key: InboxKey) => ({ ...key, incarnation: 7, connection: null, detachedAtMs: 1 }) as InboxHead
  const [inbox, mqtt] = members.map((_, i) => {
    const hub = services.hub(members[i]!.id)
    const editor: SubscriptionEditor = {
      subscribe: async ({ inbox: client, incarnation }, { filter }) => {
        done.push(`${members[i]!.id} ${client} ${incarnation} ${filter}`)
        return 0x97
      },
      unsubscribe: async () => true,
    }
    const quotaEnforcers = i === 0 ? hub.client({ ...INBOX_SERVICE, role: 'mqtt' }) : null
    const parts = { inbox: { head }, editor, quotaEnforcers, clock: systemClock }
    const server = new InboxServer(parts as unknown as InboxServerParts)
    hub.serve(INBOX_SERVICE, server)
    return new InboxClient(hub)
  })
  const session = { tenant: 't', inbox: 'c' } as InboxKey
  const to = (filter: string) => ({ filter, qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 })
  expect(await inbox!.subscribe(session, to('a'))).toBe(0x97)
  await mqtt!.subscribe(session, to('b'))
  members[1]!.state = 'dead'
  await inbox!.subscribe(session, to('c'))
  expect(done).toEqual(['id-mqtt c 7 a', 'id-mqtt c 7 b', 'id-inbox c 7 c'])
})
