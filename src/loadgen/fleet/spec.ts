/** The description of a fleet of imitated devices, and what is counted about it. Both are sent between processes. */
import type { TransportOptions } from '../../mqtt-client/transport.ts'
import type { ConnectOptions } from '../codec.ts'
import type { Version } from '../spec.ts'

/** The keep-alive that devices request. */
export const KEEP_ALIVE_SECONDS = 120

/** One node of the cluster under test, and how to log in to it. */
export interface Broker extends Pick<ConnectOptions, 'username' | 'password' | 'keepAliveSeconds'> {
  url: string
  /** Must hold no `secureContext`, which cannot be sent to another process. */
  transport?: TransportOptions
}

/** The credential of one device. Its client id is also its name in topics, so that a rule with `%c` can allow them. */
export interface DeviceLogin {
  clientId: string
  username: string
  password: string
}

export interface FleetSpec {
  brokers: readonly Broker[]
  /** The local addresses to connect from. If empty, the system chooses, except for a broker on the loopback interface. */
  sourceAddresses: readonly string[]
  devices: number
  version: Version
  clean: boolean
  /** The devices make their first attempt evenly over this time. */
  arrivalSeconds: number
  /** The time between two messages of a device. With 0, devices send none after their status. */
  intervalSeconds: number
  /** How long a device waits for each reply before it closes the connection. */
  timeoutSeconds: number
  /** After a failure, a device waits for a random time from a fifth of this to all of it. */
  retryPauseSeconds: number
  payloadBytes: number
  /** The start of every topic, with its trailing slash. */
  topicPrefix: string
  clientIdPrefix: string
  /** The credentials, by device number. A device without one logs in as the back end does, with the login of `Broker`. */
  logins?: readonly (DeviceLogin | undefined)[] | undefined
  /** Whether a client that reconnects over `mqtts://` offers its last TLS session. */
  resumeTls?: boolean | undefined
}

/** Every attempt ends as an arrival, a refusal, a timeout or a local error, unless it is still in progress. */
export interface Counts {
  /** Devices that are connected, have subscribed, and have had their status acknowledged. */
  online: number
  attempts: number
  /** Attempts that brought a device online. */
  arrivals: number
  /** Arrivals whose CONNACK reported a stored session. */
  resumed: number
  /** Arrivals that resumed a TLS session. */
  tlsResumed: number
  /** Attempts that failed to connect, or that the broker rejected or closed. */
  refusals: number
  /** Attempts that the device abandoned, because a reply was late. */
  timeouts: number
  /** Attempts for which this machine had no free port or file descriptor. */
  localErrors: number
  /** Online devices whose connection was closed by the broker or the network. */
  disconnects: number
  /** Online devices that closed their connection, because a PUBACK or PINGRESP was late. */
  ackTimeouts: number
  /** Data messages that the broker acknowledged. */
  acknowledged: number
  /** Data messages that an MQTT 5 broker acknowledged with an error. */
  rejected: number
  /** Data messages whose PUBACK had not arrived when their connection or the run ended. */
  unacknowledged: number
  /** Data messages that were due and never sent, because their device was offline or waited for a reply. */
  unsent: number
  /** The acknowledged data messages whose PUBACK arrived after the end of the run, and more than an interval late. */
  overdue: number
}

export function zeroCounts(): Counts {
  return {
    online: 0,
    attempts: 0,
    arrivals: 0,
    resumed: 0,
    tlsResumed: 0,
    refusals: 0,
    timeouts: 0,
    localErrors: 0,
    disconnects: 0,
    ackTimeouts: 0,
    acknowledged: 0,
    rejected: 0,
    unacknowledged: 0,
    unsent: 0,
    overdue: 0,
  }
}

/** Returns the name of a device without a credential, which is the end of its client id and a level of its topics. */
export function deviceName(device: number): string {
  return `d${String(device).padStart(7, '0')}`
}

/** Returns the client id of a device, and its user name and password if it has its own. */
export function identityOf(
  { clientIdPrefix, logins }: Pick<FleetSpec, 'clientIdPrefix' | 'logins'>,
  device: number,
): Pick<ConnectOptions, 'clientId' | 'username' | 'password'> {
  const login = logins?.[device]
  if (login === undefined) return { clientId: clientIdPrefix + deviceName(device) }
  return { ...login, password: Buffer.from(login.password) }
}

type TopicSpec = Pick<FleetSpec, 'topicPrefix' | 'logins'>

export function statusTopic(spec: TopicSpec, device: number): string {
  return topicOf(spec, 'status', device)
}

export function dataTopic(spec: TopicSpec, device: number): string {
  return topicOf(spec, 'data', device)
}

export function commandFilter(spec: TopicSpec, device: number): string {
  return `${topicOf(spec, 'cmd', device)}/#`
}

function topicOf({ topicPrefix, logins }: TopicSpec, kind: string, device: number): string {
  return `${topicPrefix}${kind}/${logins?.[device]?.clientId ?? deviceName(device)}`
}
