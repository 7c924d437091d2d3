import { setImmediate as yieldToEventLoop } from 'node:timers/promises'
import type { Api } from '../../api/index.ts'
import { BrokerError, errorMessage } from '../../base/errors.ts'
import type { MetricSource } from '../../base/metrics.ts'
import { civilNow } from '../../base/time/civil-time.ts'
import { wallClock } from '../../base/time/clock.ts'
import { CERTIFICATE_PART } from '../../cluster/health.ts'
import { maskConfig } from '../../config/index.ts'
import { readAddresses } from '../../data-dir/address-book.ts'
import type { RecordReader } from '../../kv/records/index.ts'
import type { Listener } from '../../mqtt/listener/contract.ts'
import type { Notice } from '../../rpc/generated/doctor.ts'
import type { CertificateMonitor } from '../../runtime/certificates/monitor.ts'
import { HiddenAddresses } from '../../runtime/hidden-addresses.ts'
import type { NodeStatus } from '../cluster/node-service/status.ts'
import { isTrustError } from '../cluster/trust-digests.ts'
import { tlsEndpoints } from '../config/check-files.ts'
import type { ConfigReloader } from '../config/reloader.ts'
import { diagnosticsClient } from '../diagnostics/service/client.ts'
import { EventHistory } from '../events/history.ts'
import { connectionsOf, type NodeParts } from '../node-parts.ts'
import { problemViews } from '../queues/views.ts'
import { PAGE_MAX } from '../ranges/range-collector.ts'
import type { RangeAdmins } from '../ranges/routes.ts'
import { spaceView } from '../space/view.ts'
import type { NodeSpace } from '../space/wiring.ts'
import { tenantsWithFormerDefault } from '../users/default-role.ts'
import { clientNotices } from './clients.ts'
import { healthNotices } from './diagnose.ts'
import { addressRuleWarnings } from './probes/address-rules.ts'
import { openAlerts } from './probes/alerts.ts'
import { missingAddressNotices } from './probes/certificate-addresses.ts'
import { readLogFile } from './probes/log-file.ts'
import { certificatesOf, hostsOf, platform, resourcesOf } from './probes/machine.ts'
import { checkPorts, memberTargets } from './probes/ports.ts'
import { listed, warning } from './report.ts'
import { doctorRoutes } from './routes.ts'
import { DOCTOR_SERVICE, Doctor } from './service.ts'

interface Sources {
  /** Null in a worker. */
  certificates: CertificateMonitor | null
  rangeAdmin: RangeAdmins
  reloader: ConfigReloader
  listening: readonly Listener[]
  metrics: readonly MetricSource[]
  status(): NodeStatus
  usage(): { memoryBytes: number }
  engine: { stats(): { compactionBytes?: number | undefined } }
  /** Resolves with the HTTP server once it has started, or with null in a worker. */
  api(): Promise<Api | null>
}

/** Serves the `Doctor` gRPC service. The result also collects the findings of all nodes. */
export function startDoctor(parts: NodeParts & { space: NodeSpace }, sources: Sources): Doctor {
  const { context, cluster, clock, log } = parts
  const { rangeAdmin, reloader, status, usage, engine, api } = sources
  const machine = async () => {
    const { config } = reloader.current
    const { compactionBytes = 0 } = engine.stats()
    const used = { connections: connectionsOf(parts), memoryBytes: usage().memoryBytes, compactionBytes }
    const certificates = await certificatesOf(config, context.certificatesInUse)
    return { hosts: hostsOf(config), certificates, resources: await resourcesOf(config, used) }
  }
  const alerts = openAlerts(parts, sources.metrics)
  const history = new EventHistory(diagnosticsClient(cluster.services))
  const doctor = new Doctor({
    doctors: cluster.services.client(DOCTOR_SERVICE),
    members: cluster.members,
    wall: wallClock(clock),
    sharedNotices: async (checked) => {
      const hidden = new HiddenAddresses(parts)
      const messages = await addressRuleWarnings(hidden, parts.config, parts.ranges.records, civilNow(clock))
      const addresses = messages.map((message) => warning('addresses', message))
      const roles = await defaultRoleNotices(parts.ranges.records)
      return [
        ...sharedNotices(status()),
        ...addresses,
        ...roles,
        ...(await clientNotices(history, clock.now(), checked)),
      ]
    },
    queues: async () => {
      // A node that does not know the ranges yet has a finding for that.
      const found = await parts.dataPlane.parts.inbox.queues.problems(null).catch((error: unknown) => {
        if (error instanceof BrokerError) return { queues: [], largest: [] }
        throw error
      })
      return problemViews(found, cluster.names, clock)
    },
    space: () => spaceView(parts.space.reports, cluster.names, null),
    facts: async () => {
      await sources.certificates?.catchUp()
      const members = cluster.memberList.withWorkers()
      const clusterId = cluster.underlay.cluster?.id ?? null
      const renewals = sources.certificates?.notices() ?? []
      const probing = checkPorts({
        cluster: { ...parts.config.cluster, seeds: reloader.current.config.cluster.seeds },
        clusterId,
        members: memberTargets(members),
        knownAddresses: members.filter(({ state }) => state !== 'left').map(({ address }) => address),
        addressBook: readAddresses(context.dataPath),
        probeGossip: (address) => cluster.underlay.probe(address),
        probeRpc: (address, id) => cluster.probeRpc(address, id),
      })
      const [ports, alerting, own] = await Promise.all([probing, alerts.notices(), machine()])
      const notices = [
        ...(await ownNotices(sources)),
        ...(await renewals),
        ...missingAddressNotices(tlsEndpoints(reloader.current.config), own),
        ...alerting.map((notice) => ({ ...notice, message: cluster.names.replaceIds(notice.message) })),
      ]
      return { ports, isMember: clusterId !== null, notices, ...own }
    },
    bundlePart: async () => {
      const metrics = String((await (await api())?.scrape()) ?? '').split('\n')
      const earlier = (await readLogFile(context.dataPath)).filter(
        ({ time }) => Date.parse(time) < performance.timeOrigin,
      )
      return {
        version: context.version,
        platform: platform(),
        ...(await machine()),
        ...maskConfig(reloader.current),
        status: status(),
        members: cluster.memberList.withWorkers(),
        log: [...earlier, ...(log.recent?.entries ?? [])],
        // A section of their own lets the metrics of many tenants be shortened first.
        metrics: metrics.filter((line) => /^\w/.test(line) && !line.includes('tenant="')),
        tenantMetrics: metrics.filter((line) => line.includes('tenant="')),
      }
    },
    clusterPart: async () => ({
      ...(await rangeAdmin.collector
        .list({ service: null, id: null, after: '', limit: PAGE_MAX })
        .catch((error: unknown) => ({ error: errorMessage(error) }))),
      stores: rangeAdmin.stores(),
      gates: rangeAdmin.gates.list(),
    }),
  })
  cluster.services.serve(DOCTOR_SERVICE, doctor)
  return doctor
}

export function wireDoctor({ doctor }: { doctor: Doctor }) {
  return doctorRoutes(doctor)
}

async function ownNotices({ status, reloader, listening, api }: Sources): Promise<Notice[]> {
  const { health, encryption } = status()
  const { restartRequired } = reloader.describe()
  const certificates = [...listening.map((listener) => listener.certificates), (await api())?.metrics]
  return [
    ...healthNotices(health),
    ...certificates.flatMap((each) =>
      each?.problem ? { isError: true, part: CERTIFICATE_PART, message: each.problem } : [],
    ),
    ...(encryption?.warnings ?? []).map((message) => warning('encryption', message)),
    ...reloader.current.warnings.map((message) => warning('config', message)),
    ...restartRequired.map((key) => warning('config', `${key} has changed: restart the node to apply it`)),
  ]
}

async function defaultRoleNotices(records: RecordReader): Promise<Notice[]> {
  const tenants = records.loaded ? await tenantsWithFormerDefault(records, yieldToEventLoop) : []
  if (tenants.length === 0) return []
  const fact = `Clients without a user role may use every topic in these tenants, as up to 0.8.0: ${listed(tenants)}`
  const advice =
    'Give them user roles, and run `flockmq roles delete default --tenant TENANT`, or state its ACL entries with `roles set`'
  return [warning('roles', `${fact}. ${advice}`)]
}

function sharedNotices({ settings, tolerance }: NodeStatus): Notice[] {
  // One key gets one finding, even if the files differ in it and a change of it waits.
  const messages = new Map(settings?.differences.map(({ key, message }) => [key, message]))
  for (const { key, source, differing, waitsFor, message } of settings?.stored ?? []) {
    const difference = messages.get(key)
    if (waitsFor.length > 0) messages.set(key, difference === undefined ? message : `${difference}. ${message}`)
    else if (source === 'file' && differing.length > 0) messages.set(key, difference ?? message)
  }
  const notices = [...messages].map(([key, message]) =>
    isTrustError(key) ? { isError: true, part: 'trust', message } : warning('settings', message),
  )
  const splits = tolerance?.networkSplits
  if (splits?.tolerates === 'not-every-split' && splits.cause !== 'moving')
    notices.push(warning('partitions', splits.message))
  return notices
}
