import { createHash, timingSafeEqual } from 'node:crypto'
import type { Clock } from '../base/clock.ts'
import { BrokerError } from '../base/errors.ts'
import { isLoopback } from '../base/io/loopback.ts'
import type { Logger } from '../base/logging.ts'
import { Guesses } from './auth-throttle.ts'
import { HttpError } from './problems.ts'
import { API_ROLES, type ApiCaller, type ApiRequest, type ApiRoute } from './routes.ts'

/** A token, and what whoever has it may do. */
export interface ApiToken extends ApiCaller {
  token: string
}

/** What a request shows of who sends it: the peer's address, and headers as they came. */
export interface Signs {
  address: string
  authorization: string | undefined
  host: string | undefined
  origin: string | undefined
}

/** Whoever reaches an address where no token is asked for. */
const ANYBODY: ApiCaller = { name: 'anybody', role: 'admin', tenant: null }

/** Knows callers by their tokens. */
export class Callers {
  readonly #tokens: readonly { digest: Buffer; caller: ApiCaller }[]
  readonly #guesses: Guesses
  readonly #log: Logger

  /** Without tokens everybody may do everything: the configuration allows that on loopback only. */
  constructor(tokens: readonly ApiToken[], clock: Clock, log: Logger) {
    this.#tokens = tokens.map(({ token, name, role, tenant }) => {
      return { digest: digestOf(token), caller: { name, role, tenant } }
    })
    this.#guesses = new Guesses(clock)
    this.#log = log
  }

  /** Throws where it is nobody known. */
  identify({ address, authorization, host, origin }: Signs): ApiCaller {
    if (this.#tokens.length === 0) return anybody(host, origin)
    const given = /^Bearer +(\S+) *$/i.exec(authorization ?? '')?.[1]
    if (given === undefined) {
      throw new HttpError('TOKEN_NEEDED', 'Send a token: "Authorization: Bearer TOKEN" (api.token, api.tokens)')
    }
    if (this.#guesses.tooMany(address)) {
      throw new HttpError('TOO_MANY_GUESSES', `Too many wrong tokens came from ${address}: wait a second`)
    }
    const caller = this.#find(given)
    if (caller !== null) return caller
    if (this.#guesses.count(address)) this.#log.warn({ address }, 'Wrong tokens for the HTTP API come from one address')
    throw new HttpError('TOKEN_NEEDED', 'The token is not known here: see api.token and api.tokens')
  }

  /** Compares with all, so that the time tells nothing of any. */
  #find(token: string): ApiCaller | null {
    const digest = digestOf(token)
    let found: ApiCaller | null = null
    for (const known of this.#tokens) if (timingSafeEqual(digest, known.digest)) found = known.caller
    return found
  }
}

/** The one place that says who may use a route. */
export function checkAllowed(
  caller: ApiCaller,
  { path, role, overTenant }: Pick<ApiRoute, 'path' | 'role' | 'overTenant'>,
  params: ApiRequest['params'],
): void {
  const { name, tenant } = caller
  const ofTenant = path.startsWith('/tenants/:tenant/') || path === '/tenants/:tenant'
  if (tenant !== null && !(ofTenant && params.tenant === tenant)) {
    throw refusal(`The token "${name}" is for tenant "${tenant}": it reaches what is below /tenants/${tenant} alone`)
  }
  if (tenant !== null && overTenant) {
    throw refusal(`This is not for tenants to decide: it needs a token of no tenant, and "${name}" is for "${tenant}"`)
  }
  if (API_ROLES.indexOf(caller.role) < API_ROLES.indexOf(role)) {
    throw refusal(`This needs the role "${role}": the token "${name}" has "${caller.role}"`)
  }
}

/**
 * Any web page can make a browser of this machine ask 127.0.0.1, also under a name of its own (DNS rebinding). Such
 * requests show by their headers.
 */
function anybody(host = '', origin: string | undefined): ApiCaller {
  const asked = host.replace(/:\d+$/, '')
  if (!isLoopback(asked)) {
    throw refusal(`Without api.token this answers as 127.0.0.1 or localhost only, not as "${asked}": set api.token`)
  }
  if (origin !== undefined && origin.replace(/^https?:\/\//, '') !== host) {
    throw refusal('Without api.token this answers no other web pages: set api.token')
  }
  return ANYBODY
}

function refusal(message: string): BrokerError {
  return new BrokerError('NOT_AUTHORIZED', message)
}

/** Equal lengths, so that the comparison tells nothing of the token's. */
function digestOf(token: string): Buffer {
  return createHash('sha256').update(token).digest()
}
