import { type Api, type ApiOptions, type ApiRoute, type ApiToken, startApi } from '../../../src/api/index.ts'
import { silentLogger } from '../../../src/base/logging.ts'
import { realScheduler } from '../../support/scheduler.ts'
import { ManualClock, tenant } from '../plugin/helpers.ts'

/** Starts only the HTTP server, by default on loopback without tokens. */
export function openTestApi(options: Partial<ApiOptions> = {}): Promise<Api> {
  return startApi({
    host: '127.0.0.1',
    port: 0,
    tokens: [],
    tls: { cert: null, key: null },
    clock: new ManualClock(),
    scheduler: realScheduler(options.clock ?? new ManualClock()),
    log: silentLogger,
    metrics: [],
    routes: [],
    health: () => ({ ready: true, degraded: false, reasons: [] }),
    ...options,
  })
}

export function token(name: string, role: ApiToken['role'], of: string | null = null): ApiToken {
  return { name, token: `secret-of-${name}`, role, tenant: of === null ? null : tenant(of) }
}

/** A route that echoes its request. */
export function echo(route: Partial<Extract<ApiRoute, { handle: unknown }>>): ApiRoute {
  return {
    method: 'GET',
    path: '/things',
    role: 'read',
    tag: 'things',
    summary: 'Echoes.',
    handle: ({ params, query, body }) => ({ params, query, body }),
    ...route,
  }
}
