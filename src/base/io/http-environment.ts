/** The settings that all HTTP clients of a node share. */
export interface HttpEnvironment {
  userAgent: string
  /** The environment variables that choose a proxy. */
  variables: Readonly<Record<string, string | undefined>>
}
