import type { OidcLogins } from '../../auth/oidc/contract.ts'
import { civilClock } from '../../base/time/civil-time.ts'
import type { StorageParts } from '../../features/node-parts.ts'
import { httpEnvironment } from '../../process/http-environment.ts'
import { rateLimitedLogger } from '../../telemetry/rate-limited-logger.ts'

/** Starts `api.oidc` if it is configured, and connects the gRPC services to it. The caller connects the HTTP API. */
export async function startOidc(parts: StorageParts): Promise<OidcLogins | undefined> {
  const { config, cluster, ranges, dataPlane, clock, log, stops } = parts
  if (config.api.oidc.issuer === null) return undefined
  const { Oidc } = await import('../../auth/oidc/index.ts')
  const oidc = new Oidc(config.api.oidc, {
    clock: civilClock(clock),
    log: rateLimitedLogger(log, clock),
    http: httpEnvironment(),
    records: ranges.records,
    async checkSession(caller) {
      await ranges.metaSettings.requireGate('console-sessions', 'Cannot store a console session yet')
      const refusal = dataPlane.parts.states.callRefusal(caller, null)
      if (refusal !== null) throw refusal
    },
  })
  oidc.start()
  stops.push(() => oidc.stop())
  cluster.rpc.useProviderTokens(oidc)
  return oidc
}
