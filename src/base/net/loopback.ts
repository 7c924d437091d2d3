import { isIP } from 'node:net'

/** True for an address that only this machine reaches: 127.0.0.0/8 (RFC 1122), ::1 (RFC 4291), localhost. */
export function isLoopback(host: string): boolean {
  const address = host
    .toLowerCase()
    .replace(/^\[(.*)\]$/, '$1')
    .replace(/%.*$/, '')
  if (address === 'localhost') return true
  if (isIP(address) === 4) return address.startsWith('127.')
  if (isIP(address) !== 6) return false
  const mapped = /^::ffff:(127\.\d+\.\d+\.\d+)$/.exec(address)
  return mapped !== null || new URL(`http://[${address}]`).hostname === '[::1]'
}
