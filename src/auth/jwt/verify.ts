import { decodeProtectedHeader, errors, type JWTHeaderParameters, type JWTPayload, jwtVerify } from 'jose'
import { BrokerError } from '../../base/errors.ts'
import { InvalidPluginResponse } from '../../base/net/invalid-response.ts'
import type { LoginWait } from '../../plugin/login-wait.ts'
import { namesAt } from './claim-path.ts'
import { ED25519_NAMES, type Key, type KeySource } from './keys.ts'
import type { JwtOptions } from './options.ts'

export type TokenRules = Pick<
  JwtOptions,
  'algorithms' | 'issuer' | 'audience' | 'clockToleranceSeconds' | 'expiryRequired'
>

export interface Verified {
  payload: JWTPayload
  /** The key that verified the signature. */
  key: Key
}

/** Whether a text has the form of a signed JWT. */
export function isToken(text: string): boolean {
  try {
    return text.split('.', 4).length === 3 && typeof decodeProtectedHeader(text).alg === 'string'
  } catch {
    return false
  }
}

/**
 * Checks a token's signature, validity period, issuer and audience. Returns the reason if it is rejected, and throws if
 * its key is unavailable.
 */
export async function verifyToken(
  token: string,
  source: KeySource,
  rules: TokenRules,
  nowMs: number,
  wait?: LoginWait,
): Promise<Verified | string> {
  const { issuer, audience } = rules
  const algorithms = rules.algorithms.flatMap((name) => (ED25519_NAMES.includes(name) ? ED25519_NAMES : name))
  const options = {
    algorithms,
    clockTolerance: rules.clockToleranceSeconds,
    currentDate: new Date(nowMs),
    requiredClaims: rules.expiryRequired ? ['exp'] : [],
    ...(issuer.length === 0 ? {} : { issuer: [...issuer] }),
  }
  const verifyWith = async (keys: readonly Key[]): Promise<Verified | null> => {
    for (const key of keys) {
      try {
        return { payload: (await jwtVerify(token, key, options)).payload, key }
      } catch (error) {
        if (!(error instanceof errors.JWSSignatureVerificationFailed)) throw error
      }
    }
    return null
  }
  try {
    const header = decodeProtectedHeader(token) as JWTHeaderParameters
    if (!algorithms.includes(header.alg)) return 'the token uses a signature algorithm that is not allowed'
    const keys = await source.keysFor(header, wait)
    let verified = await verifyWith(keys)
    if (verified === null && keys.length > 0 && source.newKeysFor)
      verified = await verifyWith(await source.newKeysFor(header, wait))
    if (verified === null) return 'the token is not signed by a known key'
    return audience.length === 0 || isFor(audience, verified.payload)
      ? verified
      : 'the token has an invalid "aud" claim'
  } catch (error) {
    if (error instanceof errors.JWTExpired) return 'the token has expired'
    if (error instanceof errors.JWTClaimValidationFailed) return `the token has an invalid "${error.claim}" claim`
    // The JWT library throws a TypeError for input that is not a JWT at all.
    if (error instanceof errors.JOSEError || error instanceof TypeError) return 'the token is malformed'
    if (error instanceof BrokerError) throw error
    // An unusable signing key should fail only the JWTs that refer to it. So throw an error type that the auth
    // plugin's circuit breaker ignores. If the breaker opened, all logins would fail.
    throw new InvalidPluginResponse((error as Error).message, { cause: error })
  }
}

/** Amazon Cognito's access tokens have no `aud`, and name their application in `client_id`. */
function isFor(audience: readonly string[], payload: JWTPayload): boolean {
  return namesAt(payload, payload.aud === undefined ? 'client_id' : 'aud').some((name) => audience.includes(name))
}
