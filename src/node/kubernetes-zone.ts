/**
 * Finds the zone of a node that runs in a Kubernetes pod. The inputs are environment variables without the prefix
 * `FLOCKMQ_`, because an earlier release's image must start with the same manifests, and would reject unknown settings.
 */
import { once } from 'node:events'
import { rmSync, writeFileSync } from 'node:fs'
import type { IncomingMessage } from 'node:http'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { errorMessage } from '../base/errors.ts'
import { readRegularFile } from '../base/io/bounded-read.ts'
import type { Logger } from '../base/logging.ts'
import { isTag } from '../cluster/tags.ts'
import type { LoadedConfig } from '../config/index.ts'
import type { Environment } from '../config/references.ts'
import type { ConfigSource } from '../process/context.ts'

/** The file in the data directory with the zone that was last found. */
const ZONE_FILE = 'zone'
const ATTEMPTS = 3
const ATTEMPT_MS = 5000
const RETRY_MS = 1000
/** Above the 1.5 MiB that etcd allows for an object. */
const BYTES_MAX = 2 * 1024 * 1024

/** The API server's final refusal, which a retry would not change. */
class Refused extends Error {}

/** Fills in `node.zone` if it is not configured and the pod has one. A reload keeps that zone. */
export async function withKubernetesZone(
  source: ConfigSource,
  environment: Environment,
  dataPath: string,
  log: Logger,
): Promise<ConfigSource> {
  const zone = source.initial.config.node.zone === null ? await findZone(environment, dataPath, log) : null
  if (zone === null) return source
  const fill = (loaded: LoadedConfig): LoadedConfig => {
    const { config, origins } = loaded
    if (config.node.zone !== null) return loaded
    const node = { ...config.node, zone }
    return { ...loaded, config: { ...config, node }, origins: new Map(origins).set('node.zone', 'env') }
  }
  return { initial: fill(source.initial), load: () => fill(source.load()) }
}

/**
 * Returns the label of the pod, or else of its machine. If the API server fails, it returns the zone of the previous
 * start, because the balancers would otherwise move replicas as if the node were in a further zone. It never throws.
 */
async function findZone(environment: Environment, dataPath: string, log: Logger): Promise<string | null> {
  const { K8S_ZONE_LABEL: label, K8S_POD_ZONE: ofPod, K8S_NODE_NAME: machine } = environment
  if (!label) return null
  const file = join(dataPath, ZONE_FILE)
  let zone: string | null
  try {
    zone = ofPod || (await machineLabels(environment))[label] || null
    if (zone !== null && !(typeof zone === 'string' && isTag(zone))) throw new Error('the label is not a valid zone')
  } catch (error) {
    const previous = await previousZone(file)
    const outcome = previous === null ? 'starting without a zone' : 'using the zone of the previous start'
    const fields = { machine, label, zone: previous, problem: errorMessage(error) }
    log.warn(fields, `Cannot read the zone from Kubernetes: ${outcome}`)
    return previous
  }
  if (zone === null) log.info({ machine, label }, 'The Kubernetes node has no zone label: starting without a zone')
  else log.info({ zone, label, from: ofPod ? 'pod' : 'machine' }, 'Read the zone from Kubernetes')
  try {
    if (zone === null) rmSync(file, { force: true })
    else if (zone !== (await previousZone(file))) writeFileSync(file, `${zone}\n`, { mode: 0o600 })
  } catch (error) {
    log.warn({ file, problem: errorMessage(error) }, 'Cannot save the zone for the next start')
  }
  return zone
}

async function readText(path: string): Promise<string> {
  return String(await readRegularFile(path, BYTES_MAX)).trim()
}

async function previousZone(file: string): Promise<string | null> {
  try {
    const zone = await readText(file)
    return isTag(zone) ? zone : null
  } catch {
    return null
  }
}

/** Returns the labels of the Kubernetes node that this pod runs on. */
async function machineLabels(environment: Environment): Promise<Record<string, string>> {
  const variable = (name: string): string => {
    const value = environment[name]
    if (!value) throw new Error(`the environment variable ${name} is not set`)
    return value
  }
  const credential = (name: string) => readText(join(variable('K8S_CREDENTIALS'), name))
  const request = {
    host: variable('KUBERNETES_SERVICE_HOST'),
    port: variable('KUBERNETES_SERVICE_PORT'),
    path: `/api/v1/nodes/${encodeURIComponent(variable('K8S_NODE_NAME'))}`,
    ca: await credential('ca.crt'),
    headers: {
      authorization: `Bearer ${await credential('token')}`,
      accept: 'application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1, application/json',
    },
    agent: false,
  }
  const { get } = await import('node:https')
  for (let attempt = 1; ; attempt++) {
    const signal = AbortSignal.timeout(ATTEMPT_MS)
    const outgoing = get({ ...request, signal }).on('error', () => {})
    try {
      const [response] = await once(outgoing, 'response')
      return await readLabels(response)
    } catch (error) {
      if (error instanceof Refused || attempt === ATTEMPTS) {
        throw signal.aborted ? new Error(`the API server did not respond within ${ATTEMPT_MS / 1000} s`) : error
      }
    } finally {
      outgoing.destroy()
    }
    await sleep(RETRY_MS)
  }
}

async function readLabels(response: IncomingMessage): Promise<Record<string, string>> {
  const status = response.statusCode!
  if (status === 403) {
    throw new Refused('the service account may not get nodes: grant that with a ClusterRole, or set node.zone')
  }
  if (status !== 200) {
    const message = `the API server responded with status ${status}`
    throw status === 429 || status >= 500 ? new Error(message) : new Refused(message)
  }
  let text = ''
  for await (const chunk of response.setEncoding('utf8')) {
    text += chunk
    if (text.length > BYTES_MAX) throw new Refused(`the response is larger than ${BYTES_MAX} bytes`)
  }
  try {
    return JSON.parse(text).metadata.labels ?? {}
  } catch {
    throw new Refused('the response is not a Kubernetes node')
  }
}
