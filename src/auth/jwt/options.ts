import type { OptionTable, OptionValues } from '../../base/option.ts'

/** Signatures with a key pair, then those with a shared secret. */
const ALGORITHMS = [
  ...['RS256', 'RS384', 'RS512', 'PS256', 'PS384', 'PS512', 'ES256', 'ES384', 'ES512', 'EdDSA'],
  ...['HS256', 'HS384', 'HS512'],
] as const

export const JWT_OPTIONS = {
  jwks: {
    type: 'string',
    default: null,
    absent: 'keys come from keyFile or secret',
    pattern: '^https?://.+$',
    allowed: 'an http or https URL',
    sentence: 'URL of the key set (JWKS) of whoever signs the tokens.',
  },
  keyFile: {
    type: 'string',
    path: true,
    default: null,
    absent: 'keys come from jwks or secret',
    sentence: 'File of public keys or certificates (PEM) or of a key set (JSON); read again when it changes.',
  },
  secret: {
    type: 'secret',
    default: null,
    absent: 'keys come from jwks or keyFile',
    sentence: 'What signer and broker share, at least 32 bytes; for the algorithms HS256, HS384 and HS512.',
  },
  algorithms: {
    type: 'list',
    default: ['RS256', 'ES256', 'EdDSA'],
    choices: ALGORITHMS,
    sentence: 'Signatures that are taken.',
  },
  issuer: { type: 'list', default: [], sentence: 'Who may have made the token (iss); an empty list takes any.' },
  audience: {
    type: 'list',
    default: [],
    sentence: 'For whom it must be made (aud), one of them; an empty list also takes tokens made for other services.',
  },
  clockToleranceSeconds: {
    type: 'integer',
    default: 5,
    min: 0,
    max: 300,
    unit: 'seconds',
    sentence: "How far the signer's clock may be off.",
  },
  expiryRequired: {
    type: 'boolean',
    default: true,
    sentence: 'Refuses tokens that never expire (without exp). A connection ends when its token does.',
  },
  tokenFrom: {
    type: 'choice',
    default: 'password',
    choices: ['password', 'username'],
    sentence: 'The field of CONNECT that holds the token.',
  },
  method: {
    type: 'string',
    default: 'jwt',
    sentence: 'Name of the MQTT 5 authentication method whose data is a token; with it a client renews its token.',
  },
  tenantClaim: {
    type: 'string',
    default: null,
    absent: 'clients belong to the tenant `default`',
    sentence: 'Claim with the tenant.',
  },
  userClaim: { type: 'string', default: 'sub', sentence: 'Claim with the name of the user; a.b is b inside of a.' },
  clientIdClaim: {
    type: 'string',
    default: null,
    absent: 'a token is good for any client id',
    sentence: 'Claim that must be the client id.',
  },
  attributeClaims: { type: 'list', default: [], sentence: 'Claims that are kept as attributes of the client.' },
  permissionsClaim: {
    type: 'string',
    default: null,
    absent: 'who has a token may do everything in the own tenant',
    sentence: 'Claim with permissions by topic pattern; a token without it permits nothing.',
  },
  refreshSeconds: {
    type: 'integer',
    default: 300,
    min: 10,
    max: 86_400,
    unit: 'seconds',
    sentence:
      'Age at which the key set is fetched again, while the old one is used; an unknown key id fetches it at once.',
  },
  staleSecondsMax: {
    type: 'integer',
    default: 86_400,
    min: 10,
    max: 2_592_000,
    unit: 'seconds',
    sentence: 'Age at which a key set that could not be fetched again is trusted no more.',
  },
} as const satisfies OptionTable

export type JwtOptions = OptionValues<typeof JWT_OPTIONS>

/** RFC 7518 3.2: a key at least as long as the hash. */
const SECRET_BYTES_MIN = 32

/**
 * What is wrong with the options together, one line for each mistake. There is one source of keys, and the signatures go
 * with it: a public key, which everybody has, must never be taken for a shared secret.
 */
export function checkJwtOptions({ jwks, keyFile, secret, algorithms }: JwtOptions): string[] {
  if ([jwks, keyFile, secret].filter((source) => source !== null).length !== 1) {
    return ["plugins.authJwt: with plugins.auth: 'jwt' set one of jwks, keyFile and secret"]
  }
  const problems: string[] = []
  if (algorithms.length === 0) problems.push('plugins.authJwt.algorithms: is empty; name those that are taken')
  if (secret !== null && Buffer.byteLength(secret) < SECRET_BYTES_MIN) {
    problems.push(`plugins.authJwt.secret: must be at least ${SECRET_BYTES_MIN} bytes`)
  }
  const odd = algorithms.find((name) => name.startsWith('HS') !== (secret !== null))
  if (odd !== undefined) {
    const needed =
      secret === null
        ? 'a secret; with public keys name RS256, ES256 or EdDSA'
        : 'public keys; with a secret name HS256'
    problems.push(`plugins.authJwt.algorithms: ${odd} needs ${needed}`)
  }
  return problems
}
