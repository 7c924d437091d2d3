import type { OptionTable, OptionValues } from '../../base/options/option.ts'

/** The supported JWT signature algorithms: the asymmetric ones, followed by those that use a shared secret. */
const ALGORITHMS = [
  ...['RS256', 'RS384', 'RS512', 'PS256', 'PS384', 'PS512', 'ES256', 'ES384', 'ES512', 'EdDSA', 'Ed25519'],
  ...['HS256', 'HS384', 'HS512'],
] as const

export const JWT_OPTIONS = {
  jwks: {
    type: 'string',
    default: null,
    absent: 'keys come from keyFile or secret',
    pattern: '^https?://.+$',
    allowed: 'an http or https URL',
    sentence: "URL of the token issuer's key set (JWKS).",
  },
  keyFile: {
    type: 'string',
    path: true,
    default: null,
    absent: 'keys come from jwks or secret',
    sentence: 'File with public keys or certificates (PEM), or with a key set (JSON). It is reloaded when it changes.',
  },
  secret: {
    type: 'secret',
    default: null,
    absent: 'keys come from jwks or keyFile',
    sentence: 'Shared secret of at least 32 bytes, for the algorithms HS256, HS384 and HS512.',
  },
  algorithms: {
    type: 'list',
    equalOn: ['mqtt'],
    default: ['RS256', 'ES256', 'EdDSA'],
    choices: ALGORITHMS,
    sentence: 'Accepted signature algorithms. EdDSA and Ed25519 are two names for one.',
  },
  issuer: {
    type: 'list',
    equalOn: ['mqtt'],
    default: [],
    sentence: 'Accepted issuers (iss claim). An empty list accepts any.',
  },
  audience: {
    type: 'list',
    equalOn: ['mqtt'],
    default: [],
    sentence:
      'Accepted audiences: the aud claim, or client_id in a token without one. A key set needs it. With other keys, an empty list accepts any.',
  },
  clockToleranceSeconds: {
    type: 'integer',
    default: 5,
    min: 0,
    max: 300,
    unit: 'seconds',
    sentence: 'Tolerated clock skew between the token issuer and the broker.',
  },
  expiryRequired: {
    type: 'boolean',
    equalOn: ['mqtt'],
    default: true,
    sentence: 'Whether a token must have an expiry time (exp claim). A connection is closed when its token expires.',
  },
  tokenFrom: {
    type: 'choice',
    default: 'password',
    choices: ['password', 'username'],
    sentence: 'The CONNECT field that contains the JWT.',
  },
  method: {
    type: 'string',
    default: 'jwt',
    sentence: 'Name of the MQTT 5 authentication method that carries a token. Clients use it to renew their token.',
  },
  tenantClaim: {
    type: 'string',
    default: null,
    absent: 'clients belong to the tenant `default`',
    sentence: 'JWT claim that contains the tenant name.',
  },
  userClaim: {
    type: 'string',
    default: 'sub',
    sentence: 'Claim that contains the user name. Write a.b for a nested claim.',
  },
  clientIdClaim: {
    type: 'string',
    default: null,
    absent: 'a token is valid for any client id',
    sentence: 'JWT claim whose value must equal the MQTT client id.',
  },
  attributeClaims: {
    type: 'list',
    default: [],
    sentence: "JWT claims that are copied to the authenticated client's attributes.",
  },
  permissionsClaim: {
    type: 'string',
    equalOn: ['mqtt'],
    default: null,
    absent: 'user roles decide what a token allows',
    sentence:
      'Claim that contains the permissions, by topic pattern. In a token that has it, it replaces the user roles.',
  },
  rolesClaim: {
    type: 'string',
    equalOn: ['mqtt'],
    default: null,
    absent: 'a token without permissions has the user role `default`',
    sentence: "Claim that names stored user roles of the token's tenant, such as groups or realm_access.roles.",
  },
  limitsClaim: {
    type: 'string',
    default: null,
    absent: 'clients have the limits of their user roles or tenant',
    sentence: "Claim that contains the user's limits for queues, connections and publish rate.",
  },
  refreshSeconds: {
    type: 'integer',
    default: 300,
    min: 10,
    max: 86_400,
    unit: 'seconds',
    sentence:
      'Interval at which the JWT key set is refreshed in the background. A token that no known key has signed also causes a fetch.',
  },
  staleSecondsMax: {
    type: 'integer',
    default: 86_400,
    min: 10,
    max: 2_592_000,
    unit: 'seconds',
    sentence:
      'How long the cached JWT key set stays in use when it cannot be refreshed. After that, logins fail until a fetch succeeds.',
  },
} as const satisfies OptionTable

export type JwtOptions = OptionValues<typeof JWT_OPTIONS>

export const AUDIENCE_REQUIRED =
  "a key set needs plugins.authJwt.audience, because its issuer also signs tokens for other services; set it to the aud claim of the broker's tokens, or to their client_id if they have none"

/** Minimum length of a shared JWT secret. RFC 7518 3.2 requires a key at least as long as the hash. */
const SECRET_BYTES_MIN = 32

/**
 * Validates the combination of options and returns one line per error. There must be exactly one key source, and the
 * algorithms must match it, so that a public key can never be used as a shared secret.
 */
export function checkJwtOptions({ jwks, keyFile, secret, algorithms, audience }: JwtOptions): string[] {
  if ([jwks, keyFile, secret].filter((source) => source !== null).length !== 1) {
    return ["plugins.authJwt: with plugins.auth: 'jwt', set exactly one of jwks, keyFile and secret"]
  }
  const problems: string[] = []
  if (jwks !== null && audience.length === 0) problems.push(`plugins.authJwt.jwks: ${AUDIENCE_REQUIRED}`)
  if (algorithms.length === 0) problems.push('plugins.authJwt.algorithms: is empty; list the accepted algorithms')
  if (secret !== null && Buffer.byteLength(secret) < SECRET_BYTES_MIN) {
    problems.push(`plugins.authJwt.secret: must be at least ${SECRET_BYTES_MIN} bytes`)
  }
  const odd = algorithms.find((name) => name.startsWith('HS') !== (secret !== null))
  if (odd !== undefined) {
    const needed =
      secret === null
        ? 'a secret; with public keys, use RS256, ES256 or EdDSA'
        : 'public keys; with a secret, use HS256'
    problems.push(`plugins.authJwt.algorithms: ${odd} needs ${needed}`)
  }
  return problems
}
