fn main() -> std::process::ExitCode {
    for (name, value) in skua::java_options::variables() {
        // SAFETY: no other thread exists yet.
        unsafe { std::env::set_var(name, value) };
    }
    skua::main()
}
