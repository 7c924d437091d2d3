import { createHmac } from 'node:crypto'
import * as oauth from 'oauth4webapi'
import { BrokerError, errorMessage } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { maskTokens } from '../../rpc/access/token-masking.ts'
import { type Claims, NoRole, type Person, readPerson } from './claims.ts'
import type { SignInCallback, SignInRequest, StartedSignIn } from './contract.ts'
import type { OidcOptions } from './options.ts'
import { CLOCK_TOLERANCE_SECONDS, type Provider } from './provider.ts'

const DESCRIPTION_CHARS_MAX = 400

/**
 * The authorization code flow with PKCE. The browser tab keeps the code verifier, and the state and the nonce are
 * derived from it. Nodes keep nothing, so any of them can finish a flow. The provider's tokens never leave the node.
 */
export class CodeFlow {
  readonly #options: OidcOptions
  readonly #provider: Provider
  readonly #log: Logger
  readonly #client: oauth.Client

  constructor(options: OidcOptions, provider: Provider, log: Logger) {
    this.#options = options
    this.#provider = provider
    this.#log = log
    this.#client = { client_id: options.clientId!, [oauth.clockTolerance]: CLOCK_TOLERANCE_SECONDS }
  }

  /** The provider accepts only a `redirectUri` that is registered for the client. */
  async start({ redirectUri, asksAgain }: SignInRequest): Promise<StartedSignIn> {
    const url = new URL((await this.#provider.metadata()).authorization_endpoint!)
    const verifier = oauth.generateRandomCodeVerifier()
    const parameters = {
      response_type: 'code',
      client_id: this.#client.client_id,
      redirect_uri: redirectUri,
      scope: [...new Set(['openid', ...this.#options.scopes])].join(' '),
      state: derive(verifier, 'state'),
      nonce: derive(verifier, 'nonce'),
      code_challenge: await oauth.calculatePKCECodeChallenge(verifier),
      code_challenge_method: 'S256',
      ...(asksAgain && { max_age: '0' }),
    }
    for (const [name, value] of Object.entries(parameters)) url.searchParams.set(name, value)
    return { url: url.href, verifier }
  }

  /** Redeems the code. Throws NOT_AUTHORIZED if the provider or the claims refuse the person. */
  async finish(callback: SignInCallback): Promise<Person> {
    const server = await this.#provider.metadata()
    const parameters = this.#checkCallback(server, callback)
    const person = await this.#identify(server, parameters, callback).catch((error: unknown) => {
      throw this.#failure(error)
    })
    if (person instanceof NoRole) throw person
    return person
  }

  #checkCallback(server: oauth.AuthorizationServer, { query, verifier }: SignInCallback): URLSearchParams {
    try {
      return oauth.validateAuthResponse(server, this.#client, new URLSearchParams(query), derive(verifier, 'state'))
    } catch (error) {
      if (error instanceof oauth.AuthorizationResponseError) throw refusalOf(error)
      throw new BrokerError('INVALID_ARGUMENT', `The response does not belong to this sign-in: ${errorMessage(error)}`)
    }
  }

  async #identify(
    server: oauth.AuthorizationServer,
    parameters: URLSearchParams,
    { redirectUri, verifier }: SignInCallback,
  ): Promise<Person | NoRole> {
    const client = this.#client
    const { requests } = this.#provider
    const auth = this.#authenticationFor(server)
    const tokens = await oauth.processAuthorizationCodeResponse(
      server,
      client,
      await oauth.authorizationCodeGrantRequest(server, client, auth, parameters, redirectUri, verifier, requests),
      { requireIdToken: true, expectedNonce: derive(verifier, 'nonce') },
    )
    const verified = await this.#provider.verify(tokens.id_token!, client.client_id)
    if (typeof verified === 'string') throw new Error(verified)
    const person = readPerson(verified.claims, this.#options)
    if (!(person instanceof NoRole) || server.userinfo_endpoint === undefined) return person
    // A provider may leave claims out of the ID token if it has this endpoint (OpenID Connect Core 5.4), as Okta does.
    const response = await oauth.userInfoRequest(server, client, tokens.access_token, requests)
    const details: Claims = await oauth.processUserInfoResponse(server, client, verified.claims.sub!, response)
    return readPerson({ ...verified.claims, ...details }, this.#options)
  }

  /** Prefers the body to the header, whose encoding of the secret some providers misread, Google among them. */
  #authenticationFor({ token_endpoint_auth_methods_supported: methods }: oauth.AuthorizationServer): oauth.ClientAuth {
    const { clientSecret } = this.#options
    if (!clientSecret) return oauth.None()
    return (methods?.includes('client_secret_post') ? oauth.ClientSecretPost : oauth.ClientSecretBasic)(clientSecret)
  }

  /** Passes on only an error's message, because the library puts whole responses with their tokens into its cause. */
  #failure(error: unknown): BrokerError {
    const isRefusal = error instanceof oauth.ResponseBodyError
    const problem = isRefusal ? error.error.slice(0, DESCRIPTION_CHARS_MAX) : errorMessage(error)
    this.#log.warn({ problem }, 'OpenID Connect sign-in failed')
    if (isRefusal) return refusalOf(error)
    return new BrokerError('UNAVAILABLE', `Cannot complete the sign-in with the provider: ${problem}`)
  }
}

function refusalOf({ error, error_description }: { error: string; error_description?: unknown }): BrokerError {
  const reason = maskTokens(typeof error_description === 'string' ? `${error} (${error_description})` : error)
  return new BrokerError(
    'NOT_AUTHORIZED',
    `The provider refused the sign-in: ${reason.slice(0, DESCRIPTION_CHARS_MAX)}`,
  )
}

/** Returns a value that may appear in a URL, and that only the holder of the verifier can claim as its own. */
function derive(verifier: string, purpose: 'state' | 'nonce'): string {
  return createHmac('sha256', verifier).update(purpose).digest('base64url')
}
