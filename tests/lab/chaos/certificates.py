"""Issues sound and faulty certificates with the openssl program."""

from pathlib import Path

from tests.lab.programs import command

NEW_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")


class Authority:
    def __init__(self, directory: Path) -> None:
        directory.mkdir()
        self.directory, self.certificate, self.key = directory, directory / "ca.crt", directory / "ca.key"
        command("openssl", "req", "-x509", *NEW_KEY, "-subj", f"/CN={directory.name}", "-days", "365",
                "-addext", "keyUsage=critical,keyCertSign", "-keyout", str(self.key), "-out", str(self.certificate))

    def issue(self, key: Path, ip: str, days: int = 365, usage: str = "serverAuth,clientAuth") -> str:
        """Creates the key if it is missing. With `days` 0, the certificate expires at once."""
        request, extensions = self.directory / "request", self.directory / "extensions"
        key_options = ("-key", str(key)) if key.exists() else (*NEW_KEY, "-keyout", str(key))
        command("openssl", "req", "-new", *key_options, "-subj", f"/CN={ip}", "-out", str(request))
        extensions.write_text(f"subjectAltName=IP:{ip}\nextendedKeyUsage={usage}\n")
        issued: str = command("openssl", "x509", "-req", "-in", str(request), "-CA", str(self.certificate), "-CAkey", str(self.key),
                              "-days", str(days), "-extfile", str(extensions)).stdout
        return issued
