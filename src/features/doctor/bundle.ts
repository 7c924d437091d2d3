/** Assembles the support bundle, and bounds its size. */

import type { Static } from '@sinclair/typebox'
import { reduceUrls } from '../../base/text/redaction.ts'
import type { DoctorReport } from './report.ts'
import type { BUNDLE } from './schemas.ts'

const MIB = 1024 * 1024
const PART_BYTES_MAX = 2 * MIB
/** Maximum size of the parts of all nodes together. */
const NODES_BYTES_MAX = 24 * MIB

const CONTENTS =
  'Contains addresses, host names, file paths, ACL entries, message rules, client ids, topics, and the names of tenants and users. ' +
  'Contains no passwords, tokens, keys or message payloads, and of a URL only the scheme and host.'

/** The fields whose text may start with a URL, and then go on. */
const SENTENCES = ['message', 'msg', 'error', 'reason']

/** Sections such as `status` and `metrics`. */
export type BundlePart = Record<string, unknown>

export type Bundle = Static<typeof BUNDLE>

export function bundleOf(report: DoctorReport, cluster: BundlePart, nodes: BundlePart[], nowMs: number): Bundle {
  const createdAt = new Date(nowMs).toISOString()
  const bundle = {
    contents: CONTENTS,
    createdAt,
    report,
    cluster: JSON.parse(encodePart(cluster, PART_BYTES_MAX)),
    nodes,
  }
  return withReducedUrls(bundle)
}

/** Reduces the URLs in all keys and values. */
function withReducedUrls<Value>(value: Value, key = ''): Value {
  if (typeof value === 'string') {
    // A stack frame is a path in the installation, which Node.js writes as a URL.
    if (key === 'stack') return reduceUrls(value.replace('file://', '')) as Value
    // A configured URL may contain spaces.
    return reduceUrls(
      !SENTENCES.includes(key) && /^\s*[\w+.-]+:\/\//.test(value) ? value.replaceAll(/\s/g, '') : value,
    ) as Value
  }
  if (Array.isArray(value)) return value.map((item) => withReducedUrls(item, key)) as Value
  if (typeof value !== 'object' || value === null) return value
  const entries = Object.entries(value).map(([name, item]) => [reduceUrls(name), withReducedUrls(item, name)])
  return Object.fromEntries(entries)
}

export function partBytesMax(nodes: number): number {
  return Math.min(PART_BYTES_MAX, Math.floor(NODES_BYTES_MAX / nodes))
}

/**
 * Returns a part as JSON. While it exceeds `bytesMax`, its largest section is shortened: a list loses its first half,
 * and anything else is left out. The field `shortened` names those sections.
 */
export function encodePart(part: BundlePart, bytesMax: number): string {
  const sections = { ...part }
  const shortened = new Set<string>()
  const sizeOf = (name: string) => JSON.stringify(sections[name] ?? null).length
  for (;;) {
    const json = JSON.stringify({ shortened: [...shortened], ...sections })
    const names = Object.keys(sections)
    if (Buffer.byteLength(json) <= bytesMax || names.length === 0) return json
    const sizes = names.map(sizeOf)
    const largest = names[sizes.indexOf(Math.max(...sizes))]!
    const value = sections[largest]
    if (Array.isArray(value) && value.length > 1) sections[largest] = value.slice(value.length >> 1)
    else delete sections[largest]
    shortened.add(largest)
  }
}
