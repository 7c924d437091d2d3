import { isLoopback } from '../../base/net/loopback.ts'
import type { ListOption, OptionTable, OptionValues } from '../../base/options/option.ts'
import { API_ROLES, type ApiRole } from '../../rpc/access/api-roles.ts'

function valuesFor(role: ApiRole) {
  const sentence = `Values of \`rolesClaim\` that give the API role ${role}.`
  return { type: 'list', default: [], sentence } as const satisfies ListOption
}

const ROLE_OPTIONS = {
  read: valuesFor('read'),
  publish: valuesFor('publish'),
  operate: valuesFor('operate'),
  admin: valuesFor('admin'),
} as const satisfies Record<ApiRole, ListOption>

export const OIDC_OPTIONS = {
  issuer: {
    type: 'string',
    default: null,
    absent: 'only API tokens are accepted',
    sentence: "The provider's issuer URL, without `/.well-known/openid-configuration`.",
  },
  clientId: { type: 'string', default: null, sentence: "The console's client id at the provider. Required." },
  clientSecret: {
    type: 'secret',
    default: null,
    absent: 'the console is a public client',
    sentence: "The console's client secret.",
  },
  scopes: {
    type: 'list',
    default: ['profile', 'email'],
    sentence: 'Scopes that the console requests in addition to openid.',
  },
  audience: {
    type: 'string',
    default: null,
    absent: 'the API accepts no access tokens',
    sentence: "The audience (aud claim) that the provider's access tokens must have to call the API.",
  },
  nameClaim: {
    type: 'string',
    default: null,
    absent: 'preferred_username, or else a verified email',
    sentence: 'Claim that names the person in the audit log. A token without it is named by its sub claim.',
  },
  rolesClaim: {
    type: 'string',
    default: 'groups',
    sentence: "Claim that contains the person's groups or roles. Write a.b for a nested claim.",
  },
  roles: {
    type: 'group',
    sentence: 'The claim values that give an API role in the whole cluster. The highest one applies.',
    options: ROLE_OPTIONS,
  },
  tenantClaim: {
    type: 'string',
    default: null,
    absent: 'only `roles` apply',
    sentence: 'Claim that contains the tenant in which `tenantRoles` apply.',
  },
  tenantRoles: {
    type: 'group',
    sentence: 'The claim values that give an API role only in the tenant of `tenantClaim`, if `roles` gives none.',
    options: ROLE_OPTIONS,
  },
  sessionSeconds: {
    type: 'integer',
    default: 28_800,
    min: 60,
    max: 604_800,
    unit: 'seconds',
    sentence: 'Lifetime of a console session. A change at the provider applies at the next sign-in.',
  },
} as const satisfies OptionTable

export type OidcOptions = OptionValues<typeof OIDC_OPTIONS>

/** Whether secrets may be sent to a URL, and keys be taken from it. */
export function isProtectedUrl(text: string): boolean {
  const url = URL.parse(text)
  return url !== null && (url.protocol === 'https:' || (url.protocol === 'http:' && isLoopback(url.hostname)))
}

/** Validates the combination of options, and returns one line per problem. */
export function checkOidcOptions(options: OidcOptions): string[] {
  const { issuer, clientId, audience, tenantClaim } = options
  const [clusterWide, ofTenant] = [options.roles, options.tenantRoles].map((roles) =>
    API_ROLES.flatMap((role) => roles[role]),
  ) as [string[], string[]]
  if (issuer === null) return clientId === null ? [] : ['api.oidc.issuer: is required with api.oidc.clientId']
  const problems: string[] = []
  if (!isProtectedUrl(issuer) || /[?#@]|\/\.well-known\//.test(issuer)) {
    problems.push(
      'issuer: must be an https URL without a user, a query or /.well-known/, such as https://login.example.com/realms/acme; http is allowed only on loopback',
    )
  }
  if (!clientId) problems.push('clientId: is required; register the console at the provider')
  else if (audience === clientId) {
    problems.push('audience: must differ from clientId, or ID tokens would pass as access tokens; give the API its own')
  }
  if (audience === '') problems.push('audience: is empty; remove it to accept no access tokens')
  if (clusterWide.length + ofTenant.length === 0) {
    problems.push('roles: is empty, so no user could sign in; list a group, as in roles: { admin: [platform-team] }')
  }
  if (tenantClaim === null && ofTenant.length > 0) problems.push('tenantClaim: is required with tenantRoles')
  if (tenantClaim !== null && ofTenant.length === 0) {
    problems.push('tenantRoles: is required with tenantClaim, because roles applies to all tenants')
  }
  for (const value of ofTenant.filter((each) => clusterWide.includes(each))) {
    problems.push(`tenantRoles: "${value}" is also in roles, which gives access to all tenants; remove it from one`)
  }
  return problems.map((problem) => `api.oidc.${problem}`)
}
