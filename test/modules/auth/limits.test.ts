/** Every provider supplies a user's limits in the same schema, and refuses invalid ones. */
import { describe, expect, test } from 'vitest'
import { FilePermissions } from '../../../src/auth/file-permissions.ts'
import { FileRuleSet } from '../../../src/auth/file-rules.ts'
import { readConnectResponse } from '../../../src/auth/http/response.ts'
import { currentLimits, GuardedAuth, type GuardedAuthOptions } from '../../../src/auth/index.ts'
import { readIdentity } from '../../../src/auth/jwt/claims.ts'
import { TokenRoles } from '../../../src/auth/jwt/token-roles.ts'
import { ALL_PERMISSIONS } from '../../../src/auth/none.ts'
import { readLimits } from '../../../src/auth/postgres/user-row.ts'
import { parseUsersFile } from '../../../src/auth/users-file.ts'
import { silentLogger } from '../../../src/base/logging.ts'
import type { HttpClientResponse } from '../../../src/base/net/http-client.ts'
import { systemClock } from '../../../src/base/time/clock.ts'
import type { AuthRequest, AuthResult } from '../../../src/plugin/contract.ts'

const request = { clientId: 'c', username: 'u' } as AuthRequest

function limitsIn(result: AuthResult): unknown {
  if (result.result === 'refused') throw new Error(result.reason)
  return currentLimits(result.identity)
}

const PROVIDERS: Record<string, (limits: object) => unknown> = {
  file: (limits) => {
    const rules = new FileRuleSet(parseUsersFile(`users:\n- name: u\n  limits: ${JSON.stringify(limits)}`, 'users.yml'))
    return new FilePermissions({ rules }, { tenant: 'default', user: 'u', clientId: 'c', by: 'certificate' }).limits
  },
  jwt: (limits) => {
    const unused = { tenantClaim: null, clientIdClaim: null, permissionsClaim: 'acl', attributeClaims: [] }
    return limitsIn(
      readIdentity(
        { sub: 'u', acl: 'all', mqtt: { limits } },
        'c',
        {
          ...unused,
          userClaim: 'sub',
          limitsClaim: 'mqtt.limits',
        } as never,
        new TokenRoles(),
      ),
    )
  },
  webhook: (limits) => {
    const body = JSON.stringify({ result: 'accepted', permissions: 'all', limits })
    return limitsIn(readConnectResponse({ status: 200, outcome: 'ok', body } as HttpClientResponse, request, 0, null))
  },
  'postgres, jsonb': (limits) => readLimits({ mqtt_limits: limits }),
  'postgres, text': (limits) => readLimits({ mqtt_limits: JSON.stringify(limits) }),
  plugin: (limits) => {
    const identity = { tenant: 'default', user: 'u', attributes: {}, permissions: ALL_PERMISSIONS, limits }
    const plugin = { name: 'own', generation: 0, authenticate: () => ({ result: 'accepted', identity }) as AuthResult }
    const options = { trusted: false, clock: systemClock, logger: silentLogger } as GuardedAuthOptions
    return limitsIn(new GuardedAuth(plugin, options).authenticate(request) as AuthResult)
  },
}

describe.each(Object.entries(PROVIDERS))('%s', (name, read) => {
  test('supplies limits', () => {
    const limits = { queueMessagesMax: 5, queueDropPolicy: 'refuse', connectionsMax: 2, publishesPerSecondMax: 0 }
    expect(read({ ...limits, queueBytesMax: '1GiB' })).toEqual({ ...limits, queueBytesMax: 1024 ** 3 })
    expect(read({})).toBeUndefined()
  })

  test.each([{ queueMessages: 5 }, { queueMessagesMax: -1 }])('refuses %j', (limits) => {
    expect(() => read(limits)).toThrow(name === 'plugin' ? 'not available' : 'queueMessages')
  })
})
