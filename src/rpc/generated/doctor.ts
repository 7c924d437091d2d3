// Generated from proto/flockmq/node/v1/doctor.proto by `npm run proto`. Do not edit.

import type { CallContext, ProtoService } from '../services/contract.ts'

/** Each node's part of `flockmq doctor`. Only nodes may call it. */
export interface DoctorRpc {
  /** Makes the called node probe its members and seeds, and check its certificates and resources. */
  examine(request: ExamineRequest, call: CallContext): Promise<ExamineResponse>
  /** Returns the called node's part of a support bundle. */
  getBundlePart(request: GetBundlePartRequest, call: CallContext): Promise<BundlePart>
}

export const DOCTOR_PROTO: ProtoService<DoctorRpc> = {
  name: 'flockmq.node.v1.Doctor',
  file: 'flockmq/node/v1/doctor.proto',
  methods: {
    examine: 'unary',
    getBundlePart: 'unary',
  },
}

export type ExamineRequest = Record<string, never>

export interface ExamineResponse {
  facts: NodeFacts
  /** The machine's wall clock when the request arrived, in ms since 1970. */
  receivedMs: number
  /** The same clock when the response was sent. */
  sentMs: number
}

export interface NodeFacts {
  /** What the node has found by itself: its health reasons, and problems of its configuration. */
  notices: readonly Notice[]
  ports: readonly PortCheck[]
  certificates: readonly CertificateFacts[]
  /** The host names and IP addresses of the node's machine, without those of loopback. */
  hosts: readonly string[]
  resources: Resources
  /** True if the node runs and has joined a cluster. */
  isMember: boolean
}

export interface Notice {
  isError: boolean
  /** The affected component, as in a health reason. */
  part: string
  message: string
}

/** The result of probing one port of another node. */
export interface PortCheck {
  /** The id of the member, or empty for a seed that is no member. */
  id: string
  /** The name of the member, or the seed's address. */
  to: string
  /** gossip-udp, gossip-tcp or rpc. */
  port: string
  address: string
  /** ok, unreachable, or rejected if something responds that this node cannot work with. */
  outcome: string
  /** A code for the failure, such as timeout or secret. */
  cause: string
  /** The failure and its remedy, in the words of the node's health reasons. */
  message: string
  /** For a seed, the name of the node that is or was at its address, or else its host name. Empty if there is none. */
  seedName: string
}

export interface CertificateFacts {
  /** The configuration key above `tls`. */
  endpoint: string
  /** The host names and IP addresses in the certificate. Empty if no client on another machine checks them. */
  names: readonly string[]
  /** The time for which the certificate was issued. */
  lifetimeMs: number
  /** The first expiry in its chain, in ms since 1970. */
  expiresMs: number
  /** The first expiry among the trusted CAs, or 0 if there are none. */
  caExpiresMs: number
}

/** A limit of 0 is unknown or unlimited. */
export interface Resources {
  /** The open file limit of each process. */
  filesMax: number
  connections: number
  /** `mqtt.limits.connectionsMax`. */
  connectionsMax: number
  /** The connections that the open file limit allows. */
  connectionsFitting: number
  memoryBytes: number
  /** `mqtt.limits.processBytesMax`. */
  processBytesMax: number
  /** The memory of the machine or of its control group. */
  memoryBytesMax: number
  diskFreeBytes: number
  /** The free space below which the node rejects writes. */
  diskReserveBytes: number
  /** The cores of the machine, or the CPU quota of its control group. */
  cores: number
  workers: number
}

export interface GetBundlePartRequest {
  /** The node shortens its part to this size. */
  bytesMax: number
}

export interface BundlePart {
  /** A JSON object for people to read. Its fields may change in any release. */
  json: string
}
