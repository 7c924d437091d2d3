/** Drives the console in a browser against three nodes. Select one screen with `-t`, as in `-t '^clients'`. */

import { afterAll, afterEach, beforeAll, describe } from 'vitest'
import { Harness } from './harness.ts'
import { acrossNodesTests } from './screens/across-nodes.ts'
import { backupTests } from './screens/backup.ts'
import { clientsTests } from './screens/clients.ts'
import { clusterTests } from './screens/cluster.ts'
import { concurrentTests } from './screens/concurrent.ts'
import { connectorsTests } from './screens/connectors.ts'
import { delayedTests } from './screens/delayed.ts'
import { eventsTests } from './screens/events.ts'
import { formsTests } from './screens/forms.ts'
import { groupsTests } from './screens/groups.ts'
import { overviewTests } from './screens/overview.ts'
import { queuesTests } from './screens/queues.ts'
import { rulesTests } from './screens/rules.ts'
import { secretsTests } from './screens/secrets.ts'
import { shellTests } from './screens/shell.ts'
import { shownStateTests } from './screens/shown-state.ts'
import { streamsTests } from './screens/streams.ts'
import { tenantLifeCycleTests } from './screens/tenant-life-cycle.ts'
import { tenantsTests } from './screens/tenants.ts'
import { topicsTests } from './screens/topics.ts'
import { usersTests } from './screens/users.ts'

const harness = new Harness()

beforeAll(() => harness.start(), 180_000)
afterEach(() => harness.endTest())
afterAll(() => harness.stop())

describe('shell', () => shellTests(harness))
describe('overview', () => overviewTests(harness))
describe('clients', { tags: 'long' }, () => clientsTests(harness))
describe('queues', { tags: 'long' }, () => queuesTests(harness))
describe('groups', { tags: 'long' }, () => groupsTests(harness))
describe('topics', () => topicsTests(harness))
describe('delayed', { tags: 'long' }, () => delayedTests(harness))
describe('rules', { tags: 'long' }, () => rulesTests(harness))
describe('streams', { tags: 'long' }, () => streamsTests(harness))
describe('tenants', { tags: 'long' }, () => tenantsTests(harness))
describe('tenant life cycle', { tags: 'long' }, () => tenantLifeCycleTests(harness))
describe('users', { tags: 'long' }, () => usersTests(harness))
describe('secrets', () => secretsTests(harness))
describe('connectors', { tags: 'long' }, () => connectorsTests(harness))
describe('forms', { tags: 'long' }, () => formsTests(harness))
describe('concurrent changes', { tags: 'long' }, () => concurrentTests(harness))
describe('shown state', { tags: 'long' }, () => shownStateTests(harness))
describe('across nodes', { tags: 'long' }, () => acrossNodesTests(harness))
describe('events', { tags: 'long' }, () => eventsTests(harness))
describe('backup', { tags: 'long' }, () => backupTests(harness))
// These tests come last, because they kill a node.
describe('cluster', { tags: 'long' }, () => clusterTests(harness))
