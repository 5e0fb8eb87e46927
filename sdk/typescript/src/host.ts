/**
 * The addresses of a host name. It may list several nodes, so this remembers which to try first: a hung
 * node still accepts TCP connections, and would otherwise get every one of them.
 */

import type { LookupAddress } from "node:dns";
import type { LookupFunction } from "node:net";
import { Lookups } from "./lookups.js";
import type { Tasks } from "./tasks.js";

export class Host {
  /** From the latest lookup, best first. */
  #addresses: string[] = [];
  readonly #lookups: Lookups;

  constructor(customLookup: LookupFunction | undefined, tasks?: Tasks) {
    this.#lookups = new Lookups(customLookup, tasks);
  }

  get addressCount(): number {
    return this.#addresses.length;
  }

  /** Like `dns.lookup`, but addresses that are already known keep their order. */
  readonly lookup: LookupFunction = (name, options, callback) => {
    const finish: typeof callback = (error, found, family) => {
      if (error || !Array.isArray(found) || found.length === 0) return callback(error, found, family);
      const rank = ({ address }: LookupAddress) => this.#addresses.indexOf(address);
      const sorted = found.toSorted((a, b) => rank(a) - rank(b));
      this.#addresses = [...new Set(sorted.map(({ address }) => address))];
      const best = sorted[0] as LookupAddress;
      if (options.all) callback(null, sorted);
      else callback(null, best.address, best.family);
    };
    this.#lookups.lookup(name, { ...options, all: true }, finish);
  };

  /** Return all addresses of `name`, or none if the lookup fails. */
  resolve(name: string): Promise<string[]> {
    return new Promise((resolve) => {
      this.lookup(name, { all: true }, (error, found) => {
        resolve(error || !Array.isArray(found) ? [] : found.map(({ address }) => address));
      });
    });
  }

  prefer(ip: string | undefined): void {
    this.#addresses.sort((a, b) => Number(b === ip) - Number(a === ip));
  }

  avoid(ip: string | undefined): void {
    this.#addresses.sort((a, b) => Number(a === ip) - Number(b === ip));
  }
}
