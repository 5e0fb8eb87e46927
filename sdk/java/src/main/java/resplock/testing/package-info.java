/** A throwaway resplock server for an application's tests. */
package resplock.testing;
