/** Drives the console in a browser against three nodes. Select one screen with `-t`, as in `-t '^clients'`. */

import { afterAll, afterEach, beforeAll, describe } from 'vitest'
import { Harness } from './harness.ts'
import { backupTests } from './screens/backup.ts'
import { clientsTests } from './screens/clients.ts'
import { clusterTests } from './screens/cluster.ts'
import { connectorsTests } from './screens/connectors.ts'
import { delayedTests } from './screens/delayed.ts'
import { eventsTests } from './screens/events.ts'
import { formsTests } from './screens/forms.ts'
import { overviewTests } from './screens/overview.ts'
import { queuesTests } from './screens/queues.ts'
import { rulesTests } from './screens/rules.ts'
import { shellTests } from './screens/shell.ts'
import { streamsTests } from './screens/streams.ts'
import { tenantsTests } from './screens/tenants.ts'
import { topicsTests } from './screens/topics.ts'
import { usersTests } from './screens/users.ts'

const harness = new Harness()

beforeAll(() => harness.start(), 180_000)
afterEach(() => harness.endTest())
afterAll(() => harness.stop())

describe('shell', () => shellTests(harness))
describe('overview', () => overviewTests(harness))
describe('clients', () => clientsTests(harness))
describe('queues', () => queuesTests(harness))
describe('topics', () => topicsTests(harness))
describe('delayed', () => delayedTests(harness))
describe('rules', () => rulesTests(harness))
describe('streams', () => streamsTests(harness))
describe('tenants', () => tenantsTests(harness))
describe('users', () => usersTests(harness))
describe('connectors', () => connectorsTests(harness))
describe('forms', () => formsTests(harness))
describe('events', () => eventsTests(harness))
describe('backup', () => backupTests(harness))
// These tests come last, because they kill a node.
describe('cluster', () => clusterTests(harness))
