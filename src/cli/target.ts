import { resolve } from 'node:path'
import { API_ROLES } from '../api/routes.ts'
import { describeFileError, readTextFileSync } from '../base/io/text-file.ts'
import type { Config } from '../config/index.ts'
import { findHolder, type Holder } from '../node/data-dir/lock.ts'
import { apiTokens } from '../node/options.ts'
import { CommandError, EXIT } from './exit.ts'
import { apiTokenOfEnvironment, apiUrlOfEnvironment, type ConfigFlags, loadFlags } from './load-config.ts'

/** The options by which a command finds the node that it asks. */
export interface NodeFlags extends ConfigFlags {
  /** Its address; true, of `pub` and `sub`: wherever it is found without. */
  api?: string | true
  tokenFile?: string
  ca?: string
}

/** The node that a command asks. */
export interface Target {
  /** Without a slash at its end; empty: it is still starting. */
  api: string
  /** Null: it was named by its address. */
  pid: number | null
  token: string | null
  /** PEM file to trust, instead of those that the system trusts. */
  cert: string | null
}

const TOKEN_FILE_BYTES_MAX = 64 * 1024

/** The one at an address, or on the data folder. What a configuration holds of tokens goes to the latter alone. */
export function targetOf(flags: NodeFlags): Target {
  const given = flags.tokenFile === undefined ? null : readToken(flags.tokenFile)
  const url = apiUrlOf(flags)
  if (url !== null) {
    return { api: checkedUrl(url), pid: null, token: given ?? apiTokenOfEnvironment(), cert: flags.ca ?? null }
  }
  const { config } = loadFlags(flags, ['node.data', 'api.tls.cert', ...(given === null ? ['api.token'] : [])])
  const { pid, api } = requireHolder(config.node.data)
  return { api, pid, token: given ?? tokenOf(config), cert: config.api.tls.cert }
}

/** Null: the node on the data folder is meant. One that the command line names comes before that of the environment. */
export function apiUrlOf({ api, data, config }: NodeFlags): string | null {
  if (typeof api === 'string') return api
  return data === undefined && config === undefined ? apiUrlOfEnvironment() : null
}

/** The process that runs on the data folder. */
export function requireHolder(data: string): Holder {
  const holder = findHolder(resolve(data))
  if (holder) return holder
  const text = `No flockmq runs on the data folder "${resolve(data)}": name its own with --data or -c`
  throw new CommandError(EXIT.notRunning, text)
}

/** The token of the configuration that may do most, over all tenants; null: there is none. */
function tokenOf(config: Config): string | null {
  const most = apiTokens(config)
    .filter(({ tenant }) => tenant === null)
    .sort((a, b) => API_ROLES.indexOf(b.role) - API_ROLES.indexOf(a.role))
  return most[0]?.token ?? null
}

/** What is wrong is not repeated: it may hold a secret. */
function checkedUrl(text: string): string {
  const url = URL.canParse(text) ? new URL(text) : null
  if (url !== null && /^https?:$/.test(url.protocol) && url.username + url.password + url.search === '') {
    return url.origin + url.pathname.replace(/\/+$/, '')
  }
  const wanted = 'such as https://n1.example:8091, without a user or a query'
  throw new CommandError(EXIT.usage, `--api or FLOCKMQ_API_URL must be the address of a node, ${wanted}`)
}

/** The path is not repeated: it may be the token itself, given by mistake. */
function readToken(path: string): string {
  try {
    return readTextFileSync(path, TOKEN_FILE_BYTES_MAX).trim()
  } catch (error) {
    throw new CommandError(EXIT.usage, `Cannot read the file of --token-file: ${describeFileError(error)}`)
  }
}
