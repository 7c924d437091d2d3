/** The input and the result of the function that launches one kind of broker. */
import type { Child } from '../child.ts'

export interface Launch {
  allCores: boolean
  first: boolean
  checkout?: string | undefined
  port: number
  directory: string
  set: string[]
  mosquittoConf: string[]
}

export interface Launched {
  child: Child
  /** The port that serves /metrics, or 0 if there is none. */
  apiPort: number
}
