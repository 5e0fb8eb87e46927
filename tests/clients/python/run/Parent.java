/** Runs its arguments as a child process, and waits for it. */
public class Parent {
  public static void main(String[] command) throws Exception {
    new ProcessBuilder(command).inheritIO().start().waitFor();
  }
}
