import { resolve } from 'node:path'
import { API_ROLES } from '../api/routes.ts'
import { describeFileError, readTextFileSync } from '../base/io/text-file.ts'
import type { Config } from '../config/index.ts'
import { splitSecrets } from '../config/secret-list.ts'
import { whyHidden } from '../data-dir/access.ts'
import { findHolder, LOCK_FILE, type LockHolder } from '../data-dir/lock.ts'
import { readGeneratedToken } from '../data-dir/token-file.ts'
import { apiTokens } from '../runtime/api-tokens.ts'
import type { FlagsOf } from './commander.ts'
import type { withNode } from './common-options.ts'
import { CommandError, EXIT } from './exit.ts'
import { apiTokenOfEnvironment, apiUrlOfEnvironment, type ConfigFlags, loadFlags } from './load-config.ts'

/** The flags that select the target node. */
export interface NodeFlags extends ConfigFlags, Omit<FlagsOf<typeof withNode>, 'api'> {
  /**
   * The value of `--api`: the URL of the node's HTTP API. The commands `pub` and `sub` also accept the flag without a
   * URL. The value is then `true`, which selects the local node's API.
   */
  api?: string | true
  /** If true, a configured token that cannot be read counts as no token. */
  isTokenOptional?: boolean
}

/** The node that a command sends its API requests to. */
export interface Target {
  /** API URL without a trailing slash. Empty while the node is starting. */
  api: string
  /** The node's process id, or null if the node was selected by URL. */
  pid: number | null
  token: string | null
  /** A PEM file with the certificates to trust for the node's API, instead of the system's certificates. */
  cert: string | null
}

const TOKEN_FILE_BYTES_MAX = 64 * 1024

/**
 * Determines which node a CLI command talks to: the one at the given API URL, or else the one that runs in the local
 * data directory. The API token in the local configuration file or data directory is used only for the latter.
 */
export function targetOf(flags: NodeFlags): Target {
  const given = flags.tokenFile === undefined ? null : readToken(flags.tokenFile)
  const url = apiUrlOf(flags)
  if (url !== null) {
    return {
      api: checkedUrl(url),
      pid: null,
      token: given ?? firstToken(apiTokenOfEnvironment()),
      cert: flags.ca ?? null,
    }
  }
  const { config } = loadFlags(flags, ['node.data', 'api.tls.cert'])
  const token = given ?? configuredToken(flags) ?? readGeneratedToken(resolve(config.node.data))
  const { pid, api } = requireHolder(config.node.data)
  return { api, pid, token, cert: config.api.tls.cert }
}

function configuredToken(flags: NodeFlags): string | null {
  try {
    return tokenOf(loadFlags(flags, ['api.token']).config)
  } catch (error) {
    if (flags.isTokenOptional === true && error instanceof CommandError) return null
    throw error
  }
}

/**
 * Returns the API URL, or null if the node is selected by data directory. `--data` and `-c` override `FLOCKMQ_API_URL`.
 */
export function apiUrlOf({ api, data, config }: NodeFlags): string | null {
  if (typeof api === 'string') return api
  return data === undefined && config === undefined ? apiUrlOfEnvironment() : null
}

/** Returns the process that has locked the data directory. Throws if there is none. */
export function requireHolder(data: string): LockHolder {
  const holder = findHolder(resolve(data))
  if (holder) return holder
  const text = `No node is running on the data directory "${resolve(data)}": select the node with --data or -c`
  throw new CommandError(EXIT.notRunning, whyHidden(resolve(data), LOCK_FILE) ?? text)
}

/** Returns the most privileged configured token that is not limited to a tenant, or null if there is none. */
function tokenOf(config: Config): string | null {
  const most = apiTokens(config)
    .filter(({ tenant }) => tenant === null)
    .sort((a, b) => API_ROLES.indexOf(b.role) - API_ROLES.indexOf(a.role))
  return most[0]?.token ?? null
}

/** Of a value such as `old,new`, a command sends the first token, which every node accepts during a rotation. */
function firstToken(text: string | null): string | null {
  return text && splitSecrets(text)[0]!
}

/** Validates an API URL. The error does not repeat the URL, which may contain a secret. */
export function checkedUrl(text: string, source = '--api or FLOCKMQ_API_URL'): string {
  const url = URL.canParse(text) ? new URL(text) : null
  if (url !== null && /^https?:$/.test(url.protocol) && url.username + url.password + url.search === '') {
    return url.origin + url.pathname.replace(/\/+$/, '')
  }
  const wanted = 'such as https://n1.example:8091, without a user or a query'
  throw new CommandError(EXIT.usage, `${source} must be the HTTP address of a node, ${wanted}`)
}

/** Reads a token file. The error does not repeat the path, which may be the token itself, passed by mistake. */
export function readToken(path: string): string {
  try {
    return firstToken(readTextFileSync(path, TOKEN_FILE_BYTES_MAX).trim())!
  } catch (error) {
    throw new CommandError(EXIT.usage, `Cannot read the file of --token-file: ${describeFileError(error)}`)
  }
}
