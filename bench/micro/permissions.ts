/**
 * Measures an ACL check, and an event without listeners, in nanoseconds.
 *
 *     node bench/micro/permissions.ts
 */

import { type Acl, AclIndex } from '../../src/auth/acl.ts'
import { parseAclFile } from '../../src/auth/users-file.ts'
import { silentLogger } from '../../src/base/logging.ts'
import { systemClock } from '../../src/base/time/clock.ts'
import type { TenantId } from '../../src/domain/ids.ts'
import { EventBus } from '../../src/events/index.ts'

const ROUNDS = 20
const CALLS = 20_000
const TENANT = 'acme' as TenantId

/** Returns the time per call in the fastest round. */
function nanoseconds(work: (i: number) => boolean): number {
  let best = Number.POSITIVE_INFINITY
  for (let round = 0; round < ROUNDS; round++) {
    const before = performance.now()
    for (let i = 0; i < CALLS; i++) if (!work(i)) throw new Error('Unexpected result')
    best = Math.min(best, performance.now() - before)
  }
  return Math.round((best * 1e6) / CALLS)
}

const patterns = Array.from({ length: 20 }, (_, i) => `"site-${i}/+/state/#"`)
const rules = parseAclFile(`acl: { rules: [{ allow: publish, topics: [${patterns.join(', ')}] }] }`, 'acl.yml')
const { acl } = new AclIndex(rules as Acl).compile({ tenant: TENANT, user: 'alice', clientId: 'c1' })
const topics = Array.from({ length: 64 }, (_, i) => `site-${i % 20}/room-${i}/state/temperature`)
const bus = new EventBus({ clock: systemClock, logger: silentLogger })

const metrics = {
  'a check against 20 patterns': nanoseconds((i) => acl.publish(topics[i & 63]!)),
  'an event and a drop, without listeners': nanoseconds(() => {
    bus.drop('slow-consumer', TENANT, 'c', 't', 0)
    return !bus.enabled('deliver.sent')
  }),
}
for (const [name, ns] of Object.entries(metrics)) process.stdout.write(`${name}: ${ns} ns\n`)
